/* Searches the comparison of digests (P10; "Replicas differ" in docs/disasters.md), on the real
 * consistency.c and digest_vote.c.
 *
 * A, B and C are voters, and S is a standby. C's table goes wrong at one command. The steps commit
 * and apply commands and changes of the voters, deliver digests, fire timers, fill a send queue,
 * install a snapshot, and stop and start nodes. The check functions below have the rules:
 *
 * - A wrong node that is out stays out, through restarts too, until its table is sound.
 * - The replica follows the verdict, and a node that was found wrong hands its leadership over.
 * - A node that has matched a majority at an index is put out only by a later index.
 * - Nobody is out before a table is wrong, and only a voter's digest puts a sound node out.
 * - No sound node is stored as wrong, and that includes C once a snapshot has replaced its table.
 * - Once nothing is under way, a wrong node does not serve beside a sound voter. A voter that was
 *   outvoted does not count, since it sends no digests.
 * - Once nothing is under way and a sound majority runs, the sound nodes serve and the wrong one
 *   is found wrong. That may take the quiet minute only after a start or a snapshot.
 *
 * The row `limit-of-a-split` shows the exception to the first rule: a split ends when the only
 * voter that was seen to differ loses its vote.
 *
 * Assumed: Raft gives all nodes the same log. A link keeps its order. A mark is on the disk at the
 * end of the turn that sets it. A quiet minute is longer than any delay.
 *
 * Left out: a second wrong table, such as a snapshot of C's; more than four voters; sidecars; and
 * more digests than a node keeps. Only the nodes that a row calls slow have their entries and
 * digests delayed. */
#include <stdio.h>
#include <string.h>

#include "tests/search/digests/nodes.h"
#include "tests/search/search.h"

#define NAMES        "ABCS"
#define FAULTY       2u
#define FIRST_VOTERS 0x7u

#define SECOND_MULTIPLE (2 * DIGEST_VOTE_STEP)

enum fault {
    FAULT_MEMORY, /* A restart heals it, unless the node has taken a snapshot since. */
    FAULT_ENTRY,  /* The entry in C's log is wrong, so each replay repeats the fault. */
};

/* How often each event may happen. */
struct budget {
    uint8_t multiples; /* Commands at a multiple of DIGEST_VOTE_STEP. */
    uint8_t commands;  /* Other commands. */
    uint8_t changes;
    uint8_t stops;
    uint8_t installs;
    uint8_t jams;
};

struct bounds {
    const char *slow;     /* The nodes whose entries and digests may be delayed. */
    const char *stopping; /* The nodes that may stop. */
    struct budget budget;
    enum fault fault;
    uint16_t fault_index; /* C goes wrong at the first command from this index on. */
    bool is_strict;       /* A change of the voters is no excuse for a wrong node that serves. */
};

enum action {
    ACTION_APPLY,
    ACTION_RECEIVE_A,
    ACTION_RECEIVE_B,
    ACTION_RECEIVE_C,
    ACTION_RECEIVE_S,
    ACTION_TIMER,
    ACTION_INSTALL,
    ACTION_START,
    ACTION_STOP,
    ACTION_STOP_AFTER_SNAPSHOT,
    ACTION_KILL, /* The watermark lags, so the node replays its log while it compares. */
    ACTION_JAM,
    ACTION_COMMIT_MULTIPLE,
    ACTION_COMMIT_COMMAND,
    ACTION_CHANGE_VOTE,
    ACTION_COUNT,
};

static const struct bounds *bounds;

static struct {
    struct budget left;
    bool is_fault_ahead; /* C goes wrong when it applies the command at `fault_index`. */
    bool has_gone_wrong;
    bool is_snapshot_wrong;
    bool is_replaced; /* C has installed a snapshot from after its fault. */
    bool was_found;   /* C has had the verdict DIFFERS since it went wrong. */
    bool is_idle;     /* A quiet minute has passed. Nothing more is committed. */
} run;

/* --- what holds now --------------------------------------------------------------------------- */

static bool is_up(unsigned idx)
{
    return cluster.nodes[idx].memory != 0;
}

static bool votes(unsigned idx)
{
    return (cluster.log[cluster.log_len].voters >> idx & 1) != 0;
}

static unsigned voter_count(void)
{
    return (unsigned)__builtin_popcount(cluster.log[cluster.log_len].voters);
}

/* True if the node's table is wrong, or will be once it has replayed its log. */
static bool is_damaged(unsigned idx)
{
    return cluster.nodes[idx].is_wrong ||
           (idx == FAULTY && run.has_gone_wrong && run.is_fault_ahead);
}

static bool has_work(unsigned idx)
{
    const struct node *node = &cluster.nodes[idx];
    bool has_mail = false;
    for (unsigned sender_idx = 0; sender_idx < NODE_COUNT; sender_idx++) {
        has_mail = has_mail || node->inbox[sender_idx] != 0;
    }
    return is_up(idx) && (has_mail || node->applied < cluster.log_len);
}

static bool has_short_timer(unsigned idx)
{
    const struct node *node = &cluster.nodes[idx];
    return is_up(idx) && ms_to_ns(node->timer_ms - node->now_ms) <= DIGEST_VOTE_TIMEOUT_NS;
}

/* True if nothing is under way, and no timer runs but that of the quiet minute. */
static bool is_at_rest(void)
{
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        if (has_work(idx) || has_short_timer(idx)) {
            return false;
        }
    }
    return true;
}

/* True if a majority runs, with a voter that could lead it. */
static bool can_commit(void)
{
    unsigned running = 0;
    bool has_leader = false;
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        const struct node *node = &cluster.nodes[idx];
        if (is_up(idx) && votes(idx)) {
            running++;
            has_leader = has_leader || (node->applied == cluster.log_len &&
                                        node->standing == REPLICA_STANDING_CONSISTENT);
        }
    }
    return has_leader && running > voter_count() / 2 && !run.is_idle;
}

/* --- the rules -------------------------------------------------------------------------------- */

static void check_node(unsigned idx)
{
    struct node *node = &cluster.nodes[idx];
    bool differs = node->verdict == DIGEST_VOTE_VERDICT_DIFFERS;
    search_require(node->is_ok == (node->standing == REPLICA_STANDING_CONSISTENT) &&
                       differs == (node->standing == REPLICA_STANDING_WRONG),
                   "the replica follows the verdict");
    search_require(node->is_ok || run.has_gone_wrong, "nobody is out while all tables are sound");
    search_require((idx == FAULTY && !run.is_replaced) || node->stored != REPLICA_STANDING_WRONG,
                   "no sound node is stored as wrong");
    search_require(node->is_ok == (node->stored == REPLICA_STANDING_CONSISTENT),
                   "a node has a mark exactly while it is out");
    search_require(!differs || node->hands_over || !votes(idx) || node->applied < cluster.log_len,
                   "a node that was found wrong hands over");
    search_require(!(node->was_out && node->is_ok && is_damaged(idx)), "a wrong node stays out");
    search_require(node->is_ok || node->agreed_index == 0 ||
                       node->compared_index > node->agreed_index,
                   "an agreement stands");
    search_reach(node->was_out && node->is_ok, "a healed node returns");
    search_reach(node->was_out && node->has_gap && node->is_wrong, "a wrong node has restarted");
    search_reach(idx != FAULTY && node->verdict == DIGEST_VOTE_VERDICT_SPLIT, "a split");
    search_reach(idx != FAULTY && differs, "a sound node is outvoted");
    node->was_out = !node->is_ok && (node->was_out || node->is_wrong);
    run.was_found = run.was_found || (differs && node->is_wrong);
}

/* Checks a node that has just been put out. */
static void check_accuser(unsigned idx)
{
    const struct node *node = &cluster.nodes[idx];
    unsigned position = node->applied > node->loaded ? node->applied : node->loaded;
    search_require(idx == FAULTY || (cluster.log[position].voters >> FAULTY & 1) != 0,
                   "only a voter's digest puts a sound node out");
}

static void check_rest(void)
{
    unsigned sound_voters = 0;
    bool has_witness = false;
    bool has_gap = false;
    bool awaits_quiet_minute = false;
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        const struct node *node = &cluster.nodes[idx];
        if (is_up(idx)) {
            /* A healed node does not count before it has matched. */
            bool counts = votes(idx) && !node->is_wrong && node->stored != REPLICA_STANDING_WRONG;
            sound_voters += counts ? 1 : 0;
            has_witness = has_witness || (counts && node->verdict != DIGEST_VOTE_VERDICT_DIFFERS);
            has_gap = has_gap || node->has_gap;
            awaits_quiet_minute = awaits_quiet_minute || node->timer_ms != TIMER_NONE;
        }
    }
    bool is_last_compared = !awaits_quiet_minute;
    const struct node *faulty = &cluster.nodes[FAULTY];
    search_require(!(faulty->is_wrong && faulty->is_ok && has_witness && is_last_compared),
                   "a wrong node does not serve beside a sound voter");
    if (sound_voters <= voter_count() / 2 || (has_gap && awaits_quiet_minute)) {
        return;
    }
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        const struct node *node = &cluster.nodes[idx];
        if (is_up(idx) && !node->is_wrong) {
            search_require(node->is_ok, "a sound node serves beside a sound majority");
        } else if (is_up(idx) && is_last_compared) {
            search_require(node->verdict == DIGEST_VOTE_VERDICT_DIFFERS,
                           "a sound majority finds the wrong node");
            search_reach(true, "the wrong node is found");
            search_reach(votes(NODE_COUNT - 1) && voter_count() == 3, "a vote has moved");
            search_reach(run.is_idle, "a quiet minute");
        }
    }
}

/* --- the steps -------------------------------------------------------------------------------- */

static bool spend(uint8_t *left)
{
    if (*left == 0) {
        return false;
    }
    (*left)--;
    return true;
}

static void append(struct log_entry entry)
{
    CHECK(cluster.log_len < LOG_LEN_MAX);
    cluster.log[++cluster.log_len] = entry;
}

static bool commit(bool is_multiple)
{
    if (!can_commit() || !spend(is_multiple ? &run.left.multiples : &run.left.commands)) {
        return false;
    }
    const struct log_entry *last = &cluster.log[cluster.log_len];
    unsigned gap = is_multiple ? DIGEST_VOTE_STEP - last->index % DIGEST_VOTE_STEP : 1;
    append((struct log_entry){.index = (uint16_t)(last->index + gap), .voters = last->voters});
    return true;
}

/* Promotes the standby, or demotes one of four voters. The leader's news of a quarantine may be
 * late, so it promotes any node that runs. */
static bool change_vote(unsigned idx)
{
    bool is_possible = votes(idx) ? voter_count() == NODE_COUNT : is_up(idx);
    if (!is_possible || !can_commit() || !spend(&run.left.changes)) {
        return false;
    }
    const struct log_entry *last = &cluster.log[cluster.log_len];
    append((struct log_entry){
        .index = last->index, .voters = (uint8_t)(last->voters ^ 1u << idx), .is_change = true});
    return true;
}

static bool apply(unsigned idx)
{
    struct node *node = &cluster.nodes[idx];
    if (node->applied == cluster.log_len) {
        return false;
    }
    const struct log_entry *next = &cluster.log[node->applied + 1];
    if (idx == FAULTY && run.is_fault_ahead && next->index >= bounds->fault_index) {
        node->is_wrong = true;
        run.is_fault_ahead = false;
        run.has_gone_wrong = true;
    }
    /* The limit: a split ends when the only voter that was seen to differ loses its vote. */
    if (next->is_change && !run.was_found && !bounds->is_strict) {
        node->was_out = false;
    }
    node_apply(idx);
    return true;
}

static bool install(unsigned idx)
{
    struct node *node = &cluster.nodes[idx];
    bool has_sender = false;
    for (unsigned sender_idx = 0; sender_idx < NODE_COUNT; sender_idx++) {
        const struct node *sender = &cluster.nodes[sender_idx];
        has_sender = has_sender || (sender->is_ok && !sender->is_wrong && votes(sender_idx) &&
                                    sender->applied == cluster.log_len);
    }
    if (node->applied == cluster.log_len || !has_sender || !spend(&run.left.installs)) {
        return false;
    }
    if (idx == FAULTY && cluster.log[cluster.log_len].index >= bounds->fault_index) {
        node->is_wrong = false;
        run.is_fault_ahead = false;
        run.is_snapshot_wrong = false;
        run.is_replaced = true;
    }
    node->has_gap = true;
    node_install(idx);
    return true;
}

static bool stop(unsigned idx, enum action how)
{
    struct node *node = &cluster.nodes[idx];
    bool is_alike = how == ACTION_STOP_AFTER_SNAPSHOT && !node->is_wrong;
    if (is_alike || strchr(bounds->stopping, NAMES[idx]) == nullptr || !spend(&run.left.stops)) {
        return false;
    }
    node_stop(idx);
    if (how == ACTION_STOP_AFTER_SNAPSHOT) {
        run.is_snapshot_wrong = true;
        node->snapshot = node->applied;
    } else if (how == ACTION_KILL) {
        node->applied = node->snapshot;
    }
    if (node->is_wrong && !run.is_snapshot_wrong) {
        run.is_fault_ahead = bounds->fault == FAULT_ENTRY && how == ACTION_KILL;
        node->is_wrong = bounds->fault == FAULT_ENTRY && how != ACTION_KILL;
    }
    return true;
}

static bool fire_timer(unsigned idx)
{
    if (!has_short_timer(idx)) {
        if (cluster.nodes[idx].timer_ms == TIMER_NONE || !is_at_rest()) {
            return false;
        }
        run.is_idle = true;
    }
    node_fire_timer(idx);
    return true;
}

static bool act(unsigned idx, enum action action)
{
    struct node *node = &cluster.nodes[idx];
    switch (action) {
    case ACTION_APPLY:
        return is_up(idx) && apply(idx);
    case ACTION_RECEIVE_A:
    case ACTION_RECEIVE_B:
    case ACTION_RECEIVE_C:
    case ACTION_RECEIVE_S:
        if (node->inbox[action - ACTION_RECEIVE_A] == 0) {
            return false;
        }
        node_receive(idx, action - ACTION_RECEIVE_A);
        return true;
    case ACTION_TIMER:
        return is_up(idx) && fire_timer(idx);
    case ACTION_INSTALL:
        return is_up(idx) && install(idx);
    case ACTION_START:
        if (is_up(idx)) {
            return false;
        }
        node->has_gap = node->loaded > 0;
        node_start(idx);
        return true;
    case ACTION_STOP:
    case ACTION_STOP_AFTER_SNAPSHOT:
    case ACTION_KILL:
        return is_up(idx) && stop(idx, action);
    case ACTION_JAM:
        if (!is_up(idx) || node->is_jammed || !spend(&run.left.jams)) {
            return false;
        }
        node->is_jammed = true;
        return true;
    case ACTION_COMMIT_MULTIPLE:
    case ACTION_COMMIT_COMMAND:
        return idx == 0 && commit(action == ACTION_COMMIT_MULTIPLE);
    case ACTION_CHANGE_VOTE:
        return change_vote(idx);
    case ACTION_COUNT:
        break;
    }
    return false;
}

/* A node that is not slow applies its entries, and then reads its digests, before anything else
 * happens. Returns false if that forbids the step. */
static bool is_in_turn(unsigned idx, enum action action)
{
    for (unsigned quick_idx = 0; quick_idx < NODE_COUNT; quick_idx++) {
        if (has_work(quick_idx) && strchr(bounds->slow, NAMES[quick_idx]) == nullptr) {
            const struct node *quick = &cluster.nodes[quick_idx];
            unsigned first = ACTION_APPLY;
            if (quick->applied == cluster.log_len) {
                first = ACTION_RECEIVE_A;
                while (quick->inbox[first - ACTION_RECEIVE_A] == 0) {
                    first++;
                }
            }
            return idx == quick_idx && action == first;
        }
    }
    return true;
}

/* --- the world -------------------------------------------------------------------------------- */

static unsigned world_begin(const void *row_bounds)
{
    bounds = row_bounds;
    run.left = bounds->budget;
    run.is_fault_ahead = true;
    cluster.log[0].voters = FIRST_VOTERS;
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        node_start(idx);
    }
    return NODE_COUNT * ACTION_COUNT;
}

static bool world_step(unsigned step)
{
    unsigned idx = step / ACTION_COUNT;
    enum action action = step % ACTION_COUNT;
    bool had_mark = cluster.nodes[idx].stored != REPLICA_STANDING_CONSISTENT;
    if (!is_in_turn(idx, action) || !act(idx, action)) {
        return false;
    }
    if (!had_mark && cluster.nodes[idx].stored != REPLICA_STANDING_CONSISTENT) {
        check_accuser(idx);
    }
    for (unsigned other_idx = 0; other_idx < NODE_COUNT; other_idx++) {
        if (is_up(other_idx)) {
            check_node(other_idx);
        }
    }
    if (is_at_rest()) {
        check_rest();
    }
    return true;
}

static void world_describe(unsigned step)
{
    static const char *const texts[ACTION_COUNT] = {
        [ACTION_APPLY] = "applies an entry",
        [ACTION_RECEIVE_A] = "receives a digest of A",
        [ACTION_RECEIVE_B] = "receives a digest of B",
        [ACTION_RECEIVE_C] = "receives a digest of C",
        [ACTION_RECEIVE_S] = "receives a digest of S",
        [ACTION_TIMER] = "reaches its timer",
        [ACTION_INSTALL] = "installs a snapshot",
        [ACTION_START] = "starts",
        [ACTION_STOP] = "stops",
        [ACTION_STOP_AFTER_SNAPSHOT] = "takes a snapshot and stops",
        [ACTION_KILL] = "is killed",
        [ACTION_JAM] = "has full send queues",
        [ACTION_COMMIT_MULTIPLE] = "commits up to the next comparison",
        [ACTION_COMMIT_COMMAND] = "commits one command",
        [ACTION_CHANGE_VOTE] = "gains or loses its vote",
    };
    enum action action = step % ACTION_COUNT;
    if (action == ACTION_COMMIT_MULTIPLE || action == ACTION_COMMIT_COMMAND) {
        printf("the leader %s", texts[action]);
    } else {
        printf("%c %s", NAMES[step / ACTION_COUNT], texts[action]);
    }
}

static void world_fingerprint(void)
{
    search_mix(&cluster, sizeof cluster);
    search_mix(&run, sizeof run);
}

static size_t world_save(uint8_t *out_bytes)
{
    memcpy(out_bytes, &cluster, sizeof cluster);
    memcpy(out_bytes + sizeof cluster, &run, sizeof run);
    return sizeof cluster + sizeof run;
}

static void world_load(const uint8_t *bytes, size_t len)
{
    CHECK(len == sizeof cluster + sizeof run);
    memcpy(&cluster, bytes, sizeof cluster);
    memcpy(&run, bytes + sizeof cluster, sizeof run);
}

#define BOUNDS(...) (&(const struct bounds){__VA_ARGS__})

static const struct search_row rows[] = {
    {.name = "delays",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("ACS", "", {.multiples = 1, .jams = 1}, FAULT_ENTRY, 1, true),
     .situations = {"the wrong node is found", "a split", "a sound node is outvoted"}},
    {.name = "replays",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("C", "BC", {.multiples = 2, .commands = 1, .stops = 2}, FAULT_ENTRY,
                      SECOND_MULTIPLE, true),
     .situations = {"a wrong node has restarted", "a split", "a quiet minute"}},
    {.name = "heals",
     .tier = SEARCH_TIER_CI,
     .bounds =
         BOUNDS("C", "BC", {.multiples = 1, .commands = 1, .stops = 2}, FAULT_MEMORY, 1, true),
     .situations = {"a healed node returns", "a wrong node has restarted", "a quiet minute"}},
    {.name = "snapshots",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("C", "C", {.multiples = 1, .commands = 1, .stops = 1, .installs = 1},
                      FAULT_ENTRY, 1, true),
     .situations = {"a healed node returns", "a wrong node has restarted", "a quiet minute"}},
    {.name = "votes",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("A", "B", {.multiples = 1, .changes = 2, .stops = 1}, FAULT_ENTRY, 1, false),
     .situations = {"a vote has moved", "a split"}},
    {.name = "votes-standby",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("S", "B", {.multiples = 1, .changes = 2, .stops = 1}, FAULT_ENTRY, 1, false),
     .situations = {"a vote has moved", "a sound node is outvoted"}},
    {.name = "limit-of-a-split",
     .tier = SEARCH_TIER_CI,
     .bounds = BOUNDS("C", "", {.multiples = 1, .changes = 2}, FAULT_ENTRY, 1, true),
     .breaks = "a wrong node stays out"},
    {.name = "votes-wrong",
     .tier = SEARCH_TIER_RELEASE,
     .bounds =
         BOUNDS("C", NAMES, {.multiples = 1, .changes = 2, .stops = 1}, FAULT_ENTRY, 1, false),
     .situations = {"a vote has moved", "a wrong node has restarted"}},
    {.name = "votes-restarts",
     .tier = SEARCH_TIER_RELEASE,
     .bounds =
         BOUNDS("S", NAMES, {.multiples = 1, .changes = 2, .stops = 1}, FAULT_MEMORY, 1, false),
     .situations = {"a vote has moved", "a sound node is outvoted", "a healed node returns"}},
    {.name = "heals-all",
     .tier = SEARCH_TIER_RELEASE,
     .bounds = BOUNDS("C", NAMES, {.multiples = 1, .commands = 1, .stops = 2, .installs = 1},
                      FAULT_MEMORY, 1, true),
     .situations = {"a healed node returns", "a wrong node has restarted", "a quiet minute"}},
    {0},
};

int main(int argc, char **argv)
{
    static const struct search_world world = {
        .begin = world_begin,
        .step = world_step,
        .describe = world_describe,
        .fingerprint = world_fingerprint,
        .save = world_save,
        .load = world_load,
    };
    return search_main(argc, argv, &world, rows);
}
