/* The gate of formats in a cluster of two releases: every order of upgrades, downgrades, reports,
 * promotions, changes of the leader and requests.
 *
 * Nodes 1 and 2 vote. Node 3 is a spare or a standby. Each runs this release or an older one, of
 * any format. The real code is gossip's table, members_format(), the choice of who may be promoted,
 * the forward gate, op_fit_format(), the codecs and the state machine. The rules are those of
 * "Format versions" in docs/upgrading.md:
 *
 *   - An entry or a snapshot names the format of all that it holds. So a release that would apply
 *     it differently stops. Nothing else is needed to keep the replicas equal.
 *   - The format rises only as far as a request needs, and as all voters and standbys have
 *     reported.
 *   - A request is refused, or loses an optional flag, only while one of them lacks that format.
 *   - No voter or standby meets an entry that it cannot read.
 *
 * The last rule has two limits, each with a row that finds it: a node whose downgrade the leader
 * has not heard of, and a spare that is promoted before the leader has applied the rise.
 *
 * Assumed of the neighbours:
 *
 *   - An older release refuses a header above its format, and applies all else as this one does.
 *     tests/compat runs the real releases.
 *   - The dispatcher allows the larger of members_format() and the state's format (view.c), and
 *     asks again after each report and each change of the roles (discovery.c).
 *   - The leader's own requests pass the same check as forwards (dispatch.c).
 *
 * One entry is under way at a time. States count as equal if their formats are, whatever leases
 * they hold. */
#include <stdio.h>
#include <string.h>

#include "fsm/base/bytes.h"
#include "fsm/base/check.h"
#include "fsm/fsm.h"
#include "fsm/snapshot/invariants.h"
#include "fsm/snapshot/snapshot.h"
#include "node/dispatch/forward_gate.h"
#include "node/membership/members.h"
#include "tests/search/formats/requests.h"
#include "tests/search/search.h"

#define NODE_COUNT        3u
#define THIRD             2u /* the index of the node that does not vote */
#define ENTRY_VERSION_AT  8u
#define ENTRY_BYTES_MAX   256u
#define TABLE_BYTES_MAX   2048u
#define NOW_NS            NS_PER_S
#define RULE_NOBODY_STOPS "no voter or standby meets an entry that it cannot read"

enum step {
    STEP_CHOOSE_OLDER = 0,
    STEP_SWITCH = STEP_CHOOSE_OLDER + FORMAT_VERSION - 1,
    STEP_REPORT = STEP_SWITCH + NODE_COUNT,
    STEP_FORGET = STEP_REPORT + NODE_COUNT,
    STEP_REQUEST = STEP_FORGET + NODE_COUNT,
    STEP_APPLY = STEP_REQUEST + REQUEST_COUNT,
    STEP_CHANGE_ROLE,
    STEP_CHANGE_LEADER,
    STEP_COUNT,
};

struct bounds {
    bool may_downgrade_unheard;
    bool may_promote_early;
};

static const struct bounds *bounds;
static struct {
    struct cluster {
        uint32_t older; /* the older release's format; 0 until it is chosen */
        uint32_t release[NODE_COUNT];
        uint32_t reported[NODE_COUNT]; /* what the leader has heard; 0: nothing */
        uint32_t leader;
        uint32_t is_third_standby;
        uint32_t state_format;
        uint32_t entry_request; /* the index of the request in the entry, plus 1; 0: no entry */
        uint32_t entry_format;
    } cluster;
    uint32_t common_format; /* the last result of members_format() */
    uint64_t origin;
    uint64_t sequence;
    size_t entry_len;
    uint8_t entry[ENTRY_BYTES_MAX];
    size_t table_len;
    uint8_t table[TABLE_BYTES_MAX];
} world;
static struct cluster *const cluster = &world.cluster;
static struct command_decoder *decoder;
static struct forward_gate *gate;
static uint64_t forward_number;
static struct buf command_bytes;
static struct buf scratch;

static bool has_log(unsigned node)
{
    return node != THIRD || cluster->is_third_standby;
}

/* --- members ---------------------------------------------------------------------------------- */

static struct swim *gossip_of(unsigned node, uint32_t format, uint32_t incarnation)
{
    struct swim_config config = {
        .self_id = node + 1,
        .incarnation = incarnation,
        .about = {.format_min = FORMAT_FIRST, .format_max = (uint16_t)format},
        .seed = 1};
    (void)snprintf(config.about.address, sizeof config.about.address, "10.0.0.%u:7420", node + 1);
    return swim_create(&config, NOW_NS);
}

static void read_report(struct swim *swim, unsigned node, uint32_t format, uint32_t incarnation)
{
    struct swim *peer = gossip_of(node, format, incarnation);
    buf_clear(&scratch);
    swim_write_table(peer, NOW_NS, &scratch);
    swim_read_table(swim, node + 1, buf_slice(&scratch), NOW_NS);
    swim_destroy(peer);
}

/* Updates the common format. Returns true if the leader would promote the third node. Each report
 * has to replace one of the other release, as it does after an upgrade or a downgrade. */
static bool ask_members(void)
{
    struct swim *swim = gossip_of(cluster->leader, cluster->release[cluster->leader], 1);
    struct configured_member configuration[NODE_COUNT];
    for (unsigned node = 0; node < NODE_COUNT; node++) {
        enum role role = node != THIRD ? ROLE_VOTER : has_log(node) ? ROLE_STANDBY : ROLE_SPARE;
        configuration[node] = (struct configured_member){.id = node + 1, .role = role};
        if (node != cluster->leader && cluster->reported[node] != 0) {
            bool is_newest = cluster->reported[node] == FORMAT_VERSION;
            read_report(swim, node, is_newest ? cluster->older : FORMAT_VERSION, 1);
            read_report(swim, node, cluster->reported[node], 2);
        }
    }
    const struct members_view view = {.swim = swim,
                                      .self_id = cluster->leader + 1,
                                      .configuration = configuration,
                                      .configuration_count = NODE_COUNT,
                                      .format = cluster->state_format,
                                      .now_ns = NOW_NS};
    world.common_format = members_format(&view);
    static struct members members;
    struct roles_member roles[CONFIGURED_MEMBERS_MAX];
    members.count = 0;
    members_for_roles(&members, &view, roles);
    swim_destroy(swim);
    return roles[THIRD].may_vote;
}

/* An operator downgrades only a node that can read what it stores. Unless the row allows more, the
 * leader has heard of the older format first, as it does from `format_max`. */
static bool switch_release(unsigned node)
{
    bool is_downgrade = cluster->release[node] == FORMAT_VERSION;
    uint32_t stored = (uint32_t)max_u64(cluster->state_format, cluster->entry_format);
    if (is_downgrade && has_log(node) && stored > cluster->older) {
        return false;
    }
    cluster->release[node] = is_downgrade ? cluster->older : FORMAT_VERSION;
    if (node == cluster->leader || (is_downgrade && !bounds->may_downgrade_unheard)) {
        cluster->reported[node] = cluster->release[node];
    }
    search_reach(is_downgrade && cluster->state_format > 1, "downgraded");
    return true;
}

static bool hear(unsigned node, uint32_t format)
{
    if (node == cluster->leader || cluster->reported[node] == format) {
        return false;
    }
    cluster->reported[node] = format;
    return true;
}

static bool change_role(void)
{
    if (cluster->is_third_standby) {
        cluster->is_third_standby = false;
        return true;
    }
    if (cluster->entry_request != 0 && !bounds->may_promote_early) {
        return false;
    }
    bool may_promote = ask_members();
    search_require(may_promote == (cluster->reported[THIRD] >= cluster->state_format),
                   "a spare is promoted if, and only if, it has reported the state's format");
    search_reach(!may_promote && cluster->reported[THIRD] != 0, "kept as a spare");
    cluster->is_third_standby = may_promote;
    return may_promote;
}

/* --- requests --------------------------------------------------------------------------------- */

/* What the manual allows, by the reports. */
static uint32_t allowed_format(void)
{
    uint64_t format = FORMAT_VERSION;
    for (unsigned node = 0; node < NODE_COUNT; node++) {
        format = has_log(node) ? min_u64(format, cluster->reported[node]) : format;
    }
    return (uint32_t)max_u64(format, cluster->state_format);
}

static bool passes_gate(const struct command *command, uint32_t format)
{
    buf_clear(&command_bytes);
    command_encode(command, &command_bytes);
    const struct frame_forward frame = {
        .number = ++forward_number, .left_ms = 1000, .command = buf_slice(&command_bytes)};
    const struct forward_gate_self self = {
        .leader = true, .serving = true, .format = format, .unreported = world.common_format == 0};
    if (forward_gate_validate(gate, 1, &frame, &self, NOW_NS) == FORWARD_VERDICT_ACCEPT) {
        forward_gate_done(gate, 1);
        return true;
    }
    enum status why = forward_gate_why(gate);
    search_require(why == STATUS_INCOMPATIBLE || (why == STATUS_HINDERED && self.unreported),
                   "a refusal is final, unless a report is missing");
    return false;
}

static bool propose(unsigned idx)
{
    if (cluster->entry_request != 0) {
        return false;
    }
    const struct sample_request request = request_at(idx);
    struct command command = {.origin = world.origin,
                              .sequence = world.sequence + 1,
                              .confirmed = world.sequence,
                              .op = request.op};
    uint32_t format = (uint32_t)max_u64(world.common_format, cluster->state_format);
    bool passes = passes_gate(&command, format);
    search_require(passes == (request.required <= allowed_format()),
                   "a request is served if, and only if, all have reported its format");
    search_reach(!passes, "refused");
    if (!passes) {
        return false;
    }
    command = *forward_gate_command(gate);
    op_fit_format(&command.op, format);
    buf_clear(&scratch);
    command_encode(&command, &scratch);
    const struct entry_body body = {.format = command_format(buf_slice(&scratch)),
                                    .command_count = 1,
                                    .commands = buf_slice(&scratch)};
    buf_clear(&command_bytes);
    entry_encode(0, &body, &command_bytes);
    CHECK(command_bytes.len <= sizeof world.entry);
    world.entry_len = command_bytes.len;
    memcpy(world.entry, command_bytes.base, command_bytes.len);
    world.sequence++;
    cluster->entry_request = idx + 1;
    cluster->entry_format = bytes_load_u16(world.entry + ENTRY_VERSION_AT);

    search_require(request_is_fitted(&request.op, &command.op, allowed_format()),
                   "a request keeps exactly the optional flags that all have reported");
    search_reach(op_flags(&command.op) != op_flags(&request.op), "fitted");
    return true;
}

/* --- the state -------------------------------------------------------------------------------- */

/* Returns the table, and the format in its snapshot's header. */
static struct fsm *load_table(uint32_t *out_format)
{
    struct fsm *fsm = NULL;
    const char *why = "";
    enum status status = snapshot_decode(slice_from(world.table, world.table_len),
                                         &(struct hash_key){0}, &fsm, out_format, &why);
    search_require(status == STATUS_OK, "a snapshot loads");
    return fsm;
}

static void store_table(struct fsm *fsm)
{
    search_require(invariants_check(fsm) == NULL, "the table keeps its invariants");
    buf_clear(&scratch);
    snapshot_encode(fsm, &scratch);
    CHECK(scratch.len <= sizeof world.table);
    world.table_len = scratch.len;
    memcpy(world.table, scratch.base, scratch.len);
    struct fsm *copy = load_table(&cluster->state_format);
    search_require(fsm_digest(copy) == fsm_digest(fsm) && cluster->state_format == fsm_format(fsm),
                   "a snapshot holds the whole table, and names its format");
    fsm_destroy(copy);
    fsm_destroy(fsm);
}

static bool apply(void)
{
    if (cluster->entry_request == 0) {
        return false;
    }
    struct entry entry;
    uint32_t version = 0;
    enum status status =
        entry_decode(decoder, slice_from(world.entry, world.entry_len), &entry, &version);
    search_require(status == STATUS_OK, "an entry that was proposed decodes");
    uint64_t needed = max_u64(request_at(cluster->entry_request - 1).required,
                              request_optional_format(&entry.commands[0].op));
    search_require(cluster->entry_format == needed, "an entry names the format of what it holds");

    uint32_t before = 0;
    struct fsm *fsm = load_table(&before);
    fsm_apply(fsm, fsm_index(fsm) + 1, &entry, NULL, NULL);
    struct fsm_stats stats;
    fsm_stats(fsm, &stats);
    search_reach(stats.tickets > 0, "ticket stored");
    store_table(fsm);
    search_require(cluster->state_format == max_u64(before, needed),
                   "the state has the format of the newest entry that it has applied");
    for (unsigned node = 0; node < NODE_COUNT; node++) {
        search_require(!has_log(node) || cluster->release[node] >= needed, RULE_NOBODY_STOPS);
    }
    search_reach(cluster->state_format == FORMAT_VERSION, "newest format");
    cluster->entry_request = 0;
    cluster->entry_format = 0;
    return true;
}

/* --- the world -------------------------------------------------------------------------------- */

static unsigned begin(const void *row_bounds)
{
    bounds = row_bounds;
    decoder = command_decoder_create();
    gate = forward_gate_create();
    buf_init(&command_bytes, SEARCH_STATE_LEN_MAX);
    buf_init(&scratch, SEARCH_STATE_LEN_MAX);
    const struct command commands[] = {
        {.op = {.kind = OP_KIND_BOOTSTRAP,
                .identity = {.id = {1}, .generation = 1},
                .settings = settings_default()}},
        {.op = {.kind = OP_KIND_OPEN_ORIGIN}},
    };
    struct fsm *fsm = fsm_create();
    fsm_apply(fsm, 1, &(struct entry){.commands = commands, .command_count = 2}, NULL, NULL);
    world.origin = fsm_token(fsm);
    const struct command rival = {
        .origin = world.origin, .sequence = ++world.sequence, .op = request_of_rival()};
    fsm_apply(fsm, 2, &(struct entry){.commands = &rival, .command_count = 1}, NULL, NULL);
    store_table(fsm);
    return STEP_COUNT;
}

static bool choose_older(uint32_t format)
{
    cluster->older = format;
    for (unsigned node = 0; node < NODE_COUNT; node++) {
        cluster->release[node] = format;
    }
    cluster->reported[cluster->leader] = format;
    return true;
}

/* The successor has applied the log before it serves. Its reports are as old as any that the steps
 * of its predecessor can reach. */
static bool change_leader(void)
{
    if (cluster->entry_request != 0) {
        return false;
    }
    cluster->leader = 1 - cluster->leader;
    cluster->reported[cluster->leader] = cluster->release[cluster->leader];
    return true;
}

static bool change_members(unsigned step)
{
    if (step < STEP_SWITCH) {
        return choose_older(FORMAT_FIRST + step);
    }
    if (step < STEP_REPORT) {
        return switch_release(step - STEP_SWITCH);
    }
    if (step < STEP_FORGET) {
        return hear(step - STEP_REPORT, cluster->release[step - STEP_REPORT]);
    }
    if (step < STEP_REQUEST) {
        return hear(step - STEP_FORGET, 0);
    }
    return step == STEP_CHANGE_ROLE ? change_role() : change_leader();
}

static bool take_step(unsigned step)
{
    if ((cluster->older == 0) != (step < STEP_SWITCH)) {
        return false;
    }
    if (step >= STEP_REQUEST && step <= STEP_APPLY) {
        return step == STEP_APPLY ? apply() : propose(step - STEP_REQUEST);
    }
    if (!change_members(step)) {
        return false;
    }
    (void)ask_members();
    return true;
}

static void describe(unsigned step)
{
    if (step < STEP_SWITCH) {
        printf("all run a release of format %u", FORMAT_FIRST + step);
    } else if (step < STEP_REPORT) {
        bool is_newest = cluster->release[step - STEP_SWITCH] == FORMAT_VERSION;
        printf("node %u is %s", step - STEP_SWITCH + 1, is_newest ? "downgraded" : "upgraded");
    } else if (step < STEP_FORGET) {
        printf("the leader hears the format of node %u", step - STEP_REPORT + 1);
    } else if (step < STEP_REQUEST) {
        printf("the leader has no report of node %u", step - STEP_FORGET + 1);
    } else if (step < STEP_APPLY) {
        printf("the leader proposes %s", request_at(step - STEP_REQUEST).text);
    } else if (step == STEP_APPLY) {
        printf("the entry is applied");
    } else if (step == STEP_CHANGE_ROLE) {
        printf("node 3 is %s", cluster->is_third_standby ? "demoted" : "promoted");
    } else {
        printf("the other voter leads");
    }
}

static void fingerprint(void)
{
    search_mix(cluster, sizeof *cluster);
}

static size_t save(uint8_t *out_bytes)
{
    size_t len = sizeof world - TABLE_BYTES_MAX + world.table_len;
    memcpy(out_bytes, &world, len);
    return len;
}

static void load(const uint8_t *bytes, size_t len)
{
    memcpy(&world, bytes, len);
}

int main(int argc, char **argv)
{
    const struct search_row rows[] = {
        {"two-releases",
         SEARCH_TIER_CI,
         &(const struct bounds){0},
         {"refused", "fitted", "newest format", "downgraded", "kept as a spare", "ticket stored"},
         NULL},
        {"limit-unheard-downgrade",
         SEARCH_TIER_CI,
         &(const struct bounds){.may_downgrade_unheard = true},
         {NULL},
         RULE_NOBODY_STOPS},
        {"limit-early-promotion",
         SEARCH_TIER_CI,
         &(const struct bounds){.may_promote_early = true},
         {NULL},
         RULE_NOBODY_STOPS},
        {0},
    };
    const struct search_world search = {begin, take_step, describe, fingerprint, save, load};
    return search_main(argc, argv, &search, rows);
}
