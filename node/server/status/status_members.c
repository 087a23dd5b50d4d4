/* Builds the list of members, and the parts of status and metrics that concern them.
 *
 * The Raft configuration gives the roles, and gossip says which nodes are alive. A spare has no
 * configuration, and uses the roles that the leader announced. */
#include "node/server/status/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "fsm/codec/command.h"
#include "node/dispatch/digest_vote.h"
#include "node/membership/name_conflict.h"

#define MEMBERS_ROW_LEN 13u
#define ROWS_MAX        (SWIM_MEMBERS_MAX + CONFIGURED_MEMBERS_MAX)
#define WALL_DIFFERS_MS 60000u /* wall clocks within a minute count as agreeing */
#define NAMES_LEN       512u

static_assert(ROWS_MAX * MEMBERS_ROW_LEN <= FIELDS_MAX, "the list fits a reply");

/* A snapshot of all nodes that this node knows. */
struct member_list {
    struct replica_view view;
    uint64_t leader_id;
    uint64_t now_ns;
    /* This node or the leader does not serve its table, as when no table has a majority. */
    bool is_disputed;
    /* One row for each known node. This struct owns the array. */
    struct members_row *rows;
    unsigned count;
};

/* What is wrong with a member. Each member counts under one cause: the first that applies. */
enum cause {
    CAUSE_VOTER_DOWN,
    CAUSE_OTHER_DOWN,
    CAUSE_ISOLATED,
    CAUSE_ONE_WAY,
    CAUSE_UDP_ONLY,
    CAUSE_LOG_INCOMPLETE,
    CAUSE_QUARANTINED,
    CAUSE_DISK_STALLED,
    CAUSE_DISK_FULL,
    CAUSE_DISK_SLOW,
    CAUSE_BEHIND,
    CAUSE_TCP_ONLY,
    CAUSE_NONE,
};

static const char *const cause_fields[CAUSE_NONE] = {
    [CAUSE_VOTER_DOWN] = "names_voters_down",
    [CAUSE_OTHER_DOWN] = "names_others_down",
    [CAUSE_ISOLATED] = "names_isolated",
    [CAUSE_ONE_WAY] = "names_one_way",
    [CAUSE_UDP_ONLY] = "names_udp_only",
    [CAUSE_LOG_INCOMPLETE] = "names_log_incomplete",
    [CAUSE_DISK_FULL] = "names_disk_full",
    [CAUSE_DISK_SLOW] = "names_disk_slow",
    [CAUSE_BEHIND] = "names_behind",
    [CAUSE_TCP_ONLY] = "names_tcp_only",
    [CAUSE_DISK_STALLED] = "names_disk_stalled",
    [CAUSE_QUARANTINED] = "names_quarantined",
};

static void collect_members(const struct status_sources *sources, struct member_list *out_list);
static bool is_only_rumoured(const struct swim_member *known);
static const struct members_row *find_up_at(const struct member_list *list, const char *address);
static void add_causes(const struct status_sources *sources, const struct member_list *list,
                       struct fields *out);
static void add_addresses_down(const struct member_list *list, const struct dispatch_health *health,
                               struct fields *out);
static void add_replaced(const struct member_list *list, const struct dispatch_health *health,
                         struct fields *out);
static bool has_namesake(const struct member_list *list, const struct members_row *row);
static void add_names(const char *field, const char *names, struct fields *out);
static void add_refusal(const struct status_sources *sources, const struct member_list *list,
                        struct fields *out);
static enum cause cause_of(const struct member_list *list, const struct members_row *row,
                           const struct dispatch_health *health);
static bool is_self_one_way(const struct members_row *row, const struct dispatch_health *health);
static void append_name(char names[NAMES_LEN], const struct members_row *row);
static void add_member(const struct status_sources *sources, const struct member_list *list,
                       const struct members_row *row, struct fields *out);
static bool is_unlinked_sidecar(const struct status_sources *sources,
                                const struct members_row *row);
static const char *reach_name(enum members_reach reach);
static unsigned count_of(const struct member_list *list, enum members_reach reach);
static uint64_t wall_differs_ms(const struct status_sources *sources);
static uint64_t wall_offset_ms(const struct status_sources *sources, uint64_t id);
static bool has_old_keys(const struct status_sources *sources, const struct member_list *list,
                         const struct members_row *row);
static void name_old_keys(const struct status_sources *sources, const struct member_list *list,
                          char out_names[NAMES_LEN]);

void status_report_members(const struct status_sources *sources, struct fields *out_fields,
                           uint32_t *out_row_len)
{
    struct member_list list;
    collect_members(sources, &list);
    for (unsigned i = 0; i < list.count; i++) {
        add_member(sources, &list, &list.rows[i], out_fields);
    }
    *out_row_len = MEMBERS_ROW_LEN;
    free(list.rows);
}

void status_add_members(const struct status_sources *sources, struct fields *out)
{
    struct member_list list;
    collect_members(sources, &list);
    uint64_t differs_ms = wall_differs_ms(sources);
    fields_add_u64(out, "members", list.count);
    fields_add_u64(out, "members_down", count_of(&list, MEMBERS_REACH_DOWN));
    fields_add_u64(out, "members_isolated", count_of(&list, MEMBERS_REACH_ISOLATED));
    fields_add_u64(out, "members_one_way", count_of(&list, MEMBERS_REACH_ONE_WAY));
    fields_add_u64(out, "members_tcp_only", count_of(&list, MEMBERS_REACH_TCP_ONLY));
    fields_add_u64(out, "members_udp_only", count_of(&list, MEMBERS_REACH_UDP_ONLY));
    add_causes(sources, &list, out);
    add_refusal(sources, &list, out);
    fields_add_text(out, "name_shared", name_conflict_find(list.rows, list.count));
    fields_add_u64(out, "wall_clocks_differ_ms", differs_ms);
    fields_add_bool(out, "wall_clocks_agree", differs_ms <= WALL_DIFFERS_MS);
    if (node_config_uses_tls(&sources->context->config)) {
        char names[NAMES_LEN];
        name_old_keys(sources, &list, names);
        fields_add_bool(out, "authority_rotating",
                        keyring_credentials(sources->cluster->keyring)->ca_rotation !=
                            CREDENTIALS_ROTATION_NONE);
        fields_add_text(out, "old_keys", names);
    }
    free(list.rows);
}

void status_add_member_metrics(const struct status_sources *sources, struct fields *out)
{
    struct member_list list;
    collect_members(sources, &list);
    struct gossip_stats gossip = {0};
    struct swim_stats swim = {0};
    if (discovery_gossip(sources->cluster->discovery) != nullptr) {
        gossip_stats(discovery_gossip(sources->cluster->discovery), &gossip);
        swim_stats(gossip_swim(discovery_gossip(sources->cluster->discovery)), &swim);
    }
    fields_add_u64(out, "tenure_members", list.count);
    fields_add_u64(out, "tenure_members_down", count_of(&list, MEMBERS_REACH_DOWN));
    fields_add_u64(out, "tenure_members_isolated", count_of(&list, MEMBERS_REACH_ISOLATED));
    fields_add_u64(out, "tenure_members_one_way", count_of(&list, MEMBERS_REACH_ONE_WAY));
    fields_add_u64(out, "tenure_members_tcp_only", count_of(&list, MEMBERS_REACH_TCP_ONLY));
    fields_add_u64(out, "tenure_members_udp_only", count_of(&list, MEMBERS_REACH_UDP_ONLY));
    fields_add_u64(out, "tenure_wall_clocks_differ_ms", wall_differs_ms(sources));
    fields_add_u64(out, "tenure_gossip_sent_total", gossip.sent);
    fields_add_u64(out, "tenure_gossip_unsent_total", gossip.unsent);
    fields_add_u64(out, "tenure_gossip_received_total", gossip.received);
    fields_add_u64(out, "tenure_gossip_foreign_total", gossip.foreign);
    fields_add_u64(out, "tenure_gossip_forged_total", gossip.forged);
    fields_add_u64(out, "tenure_gossip_replayed_total", gossip.replayed);
    fields_add_u64(out, "tenure_gossip_refused_total", swim.refused);
    fields_add_u64(out, "tenure_gossip_refuted_total", swim.refuted);
    fields_add_u64(out, "tenure_gossip_suspected_total", swim.suspected);
    fields_add_u64(out, "tenure_gossip_deaths_total", swim.died);
    fields_add_u64(out, "tenure_gossip_health", swim.health);
    free(list.rows);
}

/* Fills in the list of members, which is empty while this node belongs to no cluster. */
static void collect_members(const struct status_sources *sources, struct member_list *out_list)
{
    *out_list = (struct member_list){.now_ns = loop_now_ns(sources->context->loop)};
    replica_view(sources->context->replica, &out_list->view);
    if (discovery_gossip(sources->cluster->discovery) == nullptr) {
        return;
    }
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    out_list->leader_id =
        out_list->view.leader_id != 0 ? out_list->view.leader_id : health.leader_id;
    const struct digest_vote *vote = dispatch_digest_vote(sources->context->dispatch);
    out_list->is_disputed = vote->finding.verdict != DIGEST_VOTE_VERDICT_EQUAL ||
                            health_peer_is_unfit(health.peers, out_list->leader_id) ||
                            health_peer_is_unfit(health.peers, health.leader_of_peers);
    struct configured_member configuration[CONFIGURED_MEMBERS_MAX];
    struct members_view view;
    discovery_members(sources->cluster->discovery, configuration, &view);
    out_list->rows = xcalloc(ROWS_MAX, sizeof *out_list->rows);
    unsigned count = members_list(&view, out_list->rows, ROWS_MAX);
    for (unsigned i = 0; i < count; i++) {
        struct members_row row = out_list->rows[i];
        bool rumoured = is_only_rumoured(swim_find(view.swim, row.id));
        if (rumoured && row.reach == MEMBERS_REACH_UDP_ONLY) {
            row.reach = MEMBERS_REACH_SUSPECT;
        }
        if (row.configured || !rumoured) {
            out_list->rows[out_list->count++] = row;
        }
    }
}

/* Returns true if this node has no connection to the member and gossip has not confirmed that it is
 * alive, so that the only evidence may be old packets or an old peers file. */
static bool is_only_rumoured(const struct swim_member *known)
{
    return known != nullptr && known->link != SWIM_LINK_UP && !known->confirmed;
}

/* Returns the member that is up and advertises `address`, or NULL. */
static const struct members_row *find_up_at(const struct member_list *list, const char *address)
{
    for (unsigned i = 0; i < list->count && address[0] != '\0'; i++) {
        const struct members_row *row = &list->rows[i];
        if (row->configured && row->reach == MEMBERS_REACH_UP && row->about != nullptr &&
            strcmp(row->about->address, address) == 0) {
            return row;
        }
    }
    return nullptr;
}

/* For each kind of problem (enum cause) that some member has, adds a status field with the names of
 * those members. The client turns these fields into sentences (client/findings). */
static void add_causes(const struct status_sources *sources, const struct member_list *list,
                       struct fields *out)
{
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    char names[CAUSE_NONE + 1][NAMES_LEN] = {""};
    char unanswered[NAMES_LEN] = "";
    char wall_clocks[NAMES_LEN] = "";
    unsigned incomplete = 0;
    bool stands_still = (health.conditions & FRAME_CONDITION_STANDSTILL) != 0;
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *row = &list->rows[i];
        enum cause cause = row->configured ? cause_of(list, row, &health) : CAUSE_NONE;
        append_name(names[cause], row);
        incomplete += cause == CAUSE_LOG_INCOMPLETE ? 1 : 0;
        stands_still |= health_peer_has(health.peers, row->id, FRAME_CONDITION_STANDSTILL);
        if (is_self_one_way(row, &health)) {
            append_name(unanswered, row);
        }
        if (wall_offset_ms(sources, row->id) > WALL_DIFFERS_MS) {
            append_name(wall_clocks, row);
        }
    }
    for (unsigned cause = 0; cause < CAUSE_NONE; cause++) {
        add_names(cause_fields[cause], names[cause], out);
    }
    add_names("names_cannot_connect", unanswered, out);
    add_names("names_wall_clocks", wall_clocks, out);
    fields_add_u64(out, "voters_incomplete", incomplete);
    if (stands_still) {
        fields_add_bool(out, "standstill", true);
    }
    add_addresses_down(list, &health, out);
    add_replaced(list, &health, out);
}

/* Adds the addresses of the voters that are down, if a name does not tell one of them from another
 * member. */
static void add_addresses_down(const struct member_list *list, const struct dispatch_health *health,
                               struct fields *out)
{
    char addresses[NAMES_LEN] = "";
    bool is_ambiguous = false;
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *row = &list->rows[i];
        if (row->configured && row->about != nullptr &&
            cause_of(list, row, health) == CAUSE_VOTER_DOWN) {
            size_t len = strlen(addresses);
            (void)snprintf(addresses + len, sizeof addresses - len, "%s%s", len > 0 ? ", " : "",
                           row->about->address);
            is_ambiguous = is_ambiguous || has_namesake(list, row);
        }
    }
    add_names("addresses_voters_down", is_ambiguous ? addresses : "", out);
}

/* Adds the ids of the voters that are down, if a standby is up at the address of each. */
static void add_replaced(const struct member_list *list, const struct dispatch_health *health,
                         struct fields *out)
{
    char ids[NAMES_LEN] = "";
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *row = &list->rows[i];
        if (!row->configured || cause_of(list, row, health) != CAUSE_VOTER_DOWN) {
            continue;
        }
        const struct members_row *successor =
            row->about != nullptr ? find_up_at(list, row->about->address) : nullptr;
        if (successor == nullptr || successor->role != ROLE_STANDBY) {
            return;
        }
        append_name(ids, &(struct members_row){.id = row->id});
    }
    add_names("ids_voters_replaced", ids, out);
}

/* Returns true if a member at another address has the same name, as the default name is on hosts
 * that were cloned from one template. */
static bool has_namesake(const struct member_list *list, const struct members_row *row)
{
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *other = &list->rows[i];
        if (other->configured && other->about != nullptr && other->about->name[0] != '\0' &&
            strcmp(other->about->name, row->about->name) == 0 &&
            strcmp(other->about->address, row->about->address) != 0) {
            return true;
        }
    }
    return false;
}

static void add_names(const char *field, const char *names, struct fields *out)
{
    if (names[0] != '\0') {
        fields_add_text(out, field, names);
    }
}

/* Adds a status field with the reason why the connection to one member is refused, if any is.
 * Prefers a member that gossip shows to be alive. */
static void add_refusal(const struct status_sources *sources, const struct member_list *list,
                        struct fields *out)
{
    const struct links *links = sources->context->links;
    const struct members_row *refused = nullptr;
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *row = &list->rows[i];
        if (row->configured && links_peer_refusal(links, row->id) != nullptr &&
            (refused == nullptr || row->reach == MEMBERS_REACH_UDP_ONLY)) {
            refused = row;
        }
    }
    if (refused != nullptr) {
        char name[NAMES_LEN] = "";
        char text[NAMES_LEN];
        append_name(name, refused);
        (void)snprintf(text, sizeof text, "The connection to %.64s is refused: %.400s.", name,
                       links_peer_refusal(links, refused->id));
        fields_add_text(out, "link_refusal", text);
    }
}

static enum cause cause_of(const struct member_list *list, const struct members_row *row,
                           const struct dispatch_health *health)
{
    bool votes = row->role == ROLE_VOTER;
    switch (row->reach) {
    case MEMBERS_REACH_SUSPECT: /* a voter is missed at once, the others when they are dead */
        return votes ? CAUSE_VOTER_DOWN : CAUSE_NONE;
    case MEMBERS_REACH_DOWN:
        return votes                           ? CAUSE_VOTER_DOWN
               : node_id_is_ephemeral(row->id) ? CAUSE_NONE
                                               : CAUSE_OTHER_DOWN;
    case MEMBERS_REACH_ISOLATED:
        return CAUSE_ISOLATED;
    case MEMBERS_REACH_ONE_WAY:
        return CAUSE_ONE_WAY;
    case MEMBERS_REACH_UDP_ONLY:
        return CAUSE_UDP_ONLY;
    case MEMBERS_REACH_TCP_ONLY:
    case MEMBERS_REACH_UP:
        break;
    }
    const struct frame_health *report = health_report_of(health->peers, row->id);
    unsigned conditions = row->id == list->view.node_id ? health->conditions
                          : report != nullptr           ? report->conditions
                                                        : 0;
    bool no_packets = row->reach == MEMBERS_REACH_TCP_ONLY && !is_self_one_way(row, health);
    /* In a dispute, a member that is unfit without a cause may well have the right table. */
    bool is_quarantined = health_peer_is_quarantined(health->peers, row->id) &&
                          ((conditions & FRAME_CONDITION_QUARANTINED) != 0 || !list->is_disputed);
    return votes && (conditions & FRAME_CONDITION_LOG_INCOMPLETE) != 0 ? CAUSE_LOG_INCOMPLETE
           : is_quarantined                                            ? CAUSE_QUARANTINED
           : (conditions & FRAME_CONDITION_DISK_STALLED) != 0          ? CAUSE_DISK_STALLED
           : (conditions & FRAME_CONDITION_DISK_FULL) != 0             ? CAUSE_DISK_FULL
           : (conditions & FRAME_CONDITION_DISK_SLOW) != 0             ? CAUSE_DISK_SLOW
           : votes && (conditions & FRAME_CONDITION_BEHIND) != 0       ? CAUSE_BEHIND
           : no_packets                                                ? CAUSE_TCP_ONLY
                                                                       : CAUSE_NONE;
}

/* Returns true if the member in `row` reaches this node neither with UDP packets nor by dialling
 * it. Both go to the address that this node advertises, so that address is at fault, and not a
 * firewall that blocks UDP. */
static bool is_self_one_way(const struct members_row *row, const struct dispatch_health *health)
{
    return row->reach == MEMBERS_REACH_TCP_ONLY &&
           health_peer_has(health->peers, row->id, FRAME_CONDITION_RECEIVER_ONE_WAY);
}

/* Appends the member's name, or its id if it has none. A full list ends in "...". */
static void append_name(char names[NAMES_LEN], const struct members_row *row)
{
    size_t len = strlen(names);
    const char *comma = len > 0 ? ", " : "";
    if (len + MEMBER_NAME_LEN_MAX + sizeof ", , ..." > NAMES_LEN) {
        bool ended = strcmp(names + len - strlen(", ..."), ", ...") == 0;
        (void)snprintf(names + len, NAMES_LEN - len, "%s", ended ? "" : ", ...");
    } else if (row->about != nullptr && row->about->name[0] != '\0') {
        (void)snprintf(names + len, NAMES_LEN - len, "%s%s", comma, row->about->name);
    } else {
        (void)snprintf(names + len, NAMES_LEN - len, "%s%016" PRIx64, comma, row->id);
    }
}

static void add_member(const struct status_sources *sources, const struct member_list *list,
                       const struct members_row *row, struct fields *out)
{
    bool self = row->id == list->view.node_id;
    const char *address = self ? links_address(sources->context->links)
                               : links_peer_address(sources->context->links, row->id);
    const char *reported = row->about == nullptr ? "" : row->about->address;
    enum role role = row->configured ? row->role : ROLE_NONE;
    fields_add_id(out, "id", row->id);
    fields_add_text(out, "name", row->about == nullptr ? "" : row->about->name);
    fields_add_text(out, "address", address == nullptr ? reported : address);
    fields_add_text(out, "role", role_name(role));
    fields_add_text(out, "state", reach_name(row->reach));
    fields_add_u64(out, "since_s", row->known ? (list->now_ns - row->since_ns) / NS_PER_S : 0);
    fields_add_bool(out, "leader", row->id == list->leader_id);
    fields_add_bool(out, "self", self);
    if (list->view.leader && row->has_lag) {
        fields_add_u64(out, "lag_entries", row->lag);
    } else {
        fields_add_text(out, "lag_entries", ""); /* empty means unknown, unlike 0 */
    }
    fields_add_text(out, "version", row->about == nullptr ? "" : row->about->version);
    fields_add_bool(out, "tls",
                    self || (row->reach == MEMBERS_REACH_UP && is_unlinked_sidecar(sources, row))
                        ? node_config_uses_tls(&sources->context->config)
                        : links_peer_used_tls(sources->context->links, row->id));
    fields_add_bool(out, "old_keys", has_old_keys(sources, list, row));
    fields_add_bool(out, "ephemeral", node_id_is_ephemeral(row->id));
}

/* Returns true if this node has no link to the member and needs none. It then has no report of the
 * member's keys, and takes it to use TLS if this node does. */
static bool is_unlinked_sidecar(const struct status_sources *sources, const struct members_row *row)
{
    return address_book_is_unneeded(sources->cluster->book, row->id) &&
           !links_peer_up(sources->context->links, row->id);
}

static const char *reach_name(enum members_reach reach)
{
    switch (reach) {
    case MEMBERS_REACH_UP:
        return "up";
    case MEMBERS_REACH_ISOLATED:
        return "isolated";
    case MEMBERS_REACH_ONE_WAY:
        return "one-way";
    case MEMBERS_REACH_TCP_ONLY:
        return "tcp-only";
    case MEMBERS_REACH_UDP_ONLY:
        return "udp-only";
    case MEMBERS_REACH_SUSPECT:
        return "suspect";
    case MEMBERS_REACH_DOWN:
        return "down";
    }
    return "down";
}

/* Counts the members whose reachability is `reach`. Nodes without a role, such as removed ones, are
 * not counted, nor are ephemeral nodes that are down. */
static unsigned count_of(const struct member_list *list, enum members_reach reach)
{
    unsigned count = 0;
    for (unsigned i = 0; i < list->count; i++) {
        const struct members_row *row = &list->rows[i];
        bool expected = reach == MEMBERS_REACH_DOWN && node_id_is_ephemeral(row->id);
        count += row->configured && row->reach == reach && !expected ? 1 : 0;
    }
    return count;
}

/* Returns the largest difference between this node's wall clock and that of a linked peer. */
static uint64_t wall_differs_ms(const struct status_sources *sources)
{
    uint64_t most_ms = 0;
    const struct peer_table *peers = address_book_peers(sources->cluster->book);
    for (uint32_t i = 0; i < peers->count; i++) {
        most_ms = max_u64(most_ms, wall_offset_ms(sources, peers->items[i].id));
    }
    return most_ms;
}

/* Returns how far the wall clock of node `id` is from this node's, in milliseconds; 0 if the two
 * are not connected. */
static uint64_t wall_offset_ms(const struct status_sources *sources, uint64_t id)
{
    const struct peer *peer = peer_table_find(address_book_peers(sources->cluster->book), id);
    if (peer == nullptr || !links_peer_up(sources->context->links, id)) {
        return 0;
    }
    return (uint64_t)(peer->wall_ahead_ms < 0 ? -peer->wall_ahead_ms : peer->wall_ahead_ms);
}

/* Returns the highest version of the CA certificates and gossip keys that this node or one of its
 * non-ephemeral peers has. */
static uint64_t newest_trust(const struct status_sources *sources)
{
    uint64_t newest = discovery_trust_version(sources->cluster->discovery);
    const struct peer_table *peers = address_book_peers(sources->cluster->book);
    for (uint32_t i = 0; i < peers->count; i++) {
        if (!node_id_is_ephemeral(peers->items[i].id)) {
            newest = max_u64(newest, peers->items[i].trust_version);
        }
    }
    return newest;
}

/* Returns true if the member has an outdated version of the CA certificates and gossip keys. A
 * member that has reported no version since this node started counts as outdated only during a CA
 * rotation, which waits for it. */
static bool has_old_keys(const struct status_sources *sources, const struct member_list *list,
                         const struct members_row *row)
{
    const struct peer *peer = peer_table_find(address_book_peers(sources->cluster->book), row->id);
    uint64_t version = row->id == list->view.node_id
                           ? discovery_trust_version(sources->cluster->discovery)
                       : peer != nullptr ? peer->trust_version
                                         : 0;
    bool awaited =
        keyring_credentials(sources->cluster->keyring)->ca_rotation != CREDENTIALS_ROTATION_NONE;
    return row->configured && !node_id_is_ephemeral(row->id) && version < newest_trust(sources) &&
           (version != 0 || awaited) && !is_unlinked_sidecar(sources, row);
}

/* Lists the members with outdated keys, by name or else by id, as many as fit. */
static void name_old_keys(const struct status_sources *sources, const struct member_list *list,
                          char out_names[NAMES_LEN])
{
    out_names[0] = '\0';
    for (unsigned i = 0; i < list->count; i++) {
        if (has_old_keys(sources, list, &list->rows[i])) {
            append_name(out_names, &list->rows[i]);
        }
    }
}
