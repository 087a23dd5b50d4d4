/* Tries every order of a few calls at a node's socket, on the real router and state machine.
 *
 * Alice has two threads under one owner. Each of her calls is answered, passes its deadline, or is
 * hung up on. Bob releases and takes her key through another node. Her node is a sidecar, a
 * follower or the leader, and an election may change that at any step. Leases and tickets expire.
 * steps.c has these steps and the faults, and each row below says how many of them may occur.
 *
 * rules.c checks these parts of docs/protocol.md:
 *
 *   P7       A call takes effect at most once.
 *   P6, P8   An outcome is the state machine's. A refusal or UNAVAILABLE never has an effect.
 *   P3, P13  Neither a call that was given up nor a settle undoes what a later call was told.
 *   P3       A reported wait ends before its grant.
 *   1.4      A new grant that nobody has learned of is taken back, and no other lease is.
 *   1.6      A wait keeps its ticket and is woken. Once it ends, it leaves none without `stay`.
 *   3        A call is answered at its deadline, and is not sent later. None hangs before that.
 *
 * Assumed, in node.c:
 *
 *   - The log has one node's commands in the order of their sending. Any may be missing.
 *   - The leader serves a read only after the commands of earlier terms, and of the node's earlier
 *     process (predecessors.h).
 *   - The node sees a hang-up no later than its caller's next request (api_hang_up.c).
 *   - The node's table and its waiters see each entry as soon as it commits.
 *
 * Left out: HTTP, the Redis port and channels; permits, teardown and guards; a second owner at the
 * node; a graceful stop; a restore; the shares of urgent and large writes in a full window; a read
 * that is given up, waits for an expiry or shows tickets; entries of several commands; more than 63
 * attempts at one command.
 *
 * The other files are plumbing: arena.c copies a state, and fingerprint.c compares two. */
#include "tests/search/router/arena.h"
#include "tests/search/router/world.h"

#define FAULTS_OF_LINKS (FAULT_LOSS | FAULT_REFUSAL | FAULT_EARLY_TIMER | FAULT_BROKEN_LINK)
#define FAULTS_ALL      (FAULTS_OF_LINKS | FAULT_ELECTION | FAULT_FORGOTTEN_ORIGIN | FAULT_RESTART)

#define BOUNDS(...)                                                                                \
    .bounds = &(const struct bounds)                                                               \
    {                                                                                              \
        __VA_ARGS__                                                                                \
    }

struct world world;

const struct key_item world_keys[KEY_COUNT] = {
    [KEY_OTHER] = {.key = {(const uint8_t *)"other", 5}},
    [KEY_MAIN] = {.key = {(const uint8_t *)"main", 4}},
};

static const struct search_row rows[] = {
    {"order", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE, CALL_KIND_RENEW, CALL_KIND_OWNER},
            .calls = 3),
     .situations = {"a grant is taken back", "a call is held back"}},
    {"faults", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE, CALL_KIND_OWNER}, .calls = 2,
            .fault_kinds = FAULTS_ALL, .faults = 1, .timers = 2),
     .situations = {"a command is repeated", "a command has a forgotten origin"}},
    {"resends", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM}, .calls = 1, .fault_kinds = FAULTS_ALL, .faults = 3,
            .timers = 2, .role = ROLE_FOLLOWER),
     .situations = {"a command is repeated", "a proposal is withdrawn"}},
    {"leader", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE, CALL_KIND_OWNER}, .calls = 2,
            .fault_kinds = FAULT_REFUSAL | FAULT_ELECTION | FAULT_RESTART, .faults = 1, .timers = 1,
            .role = ROLE_LEADER),
     .situations = {"a proposal is withdrawn", "a proposal outlives its leader"}},
    {"many-keys", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM_BOTH, CALL_KIND_RELEASE_BOTH, CALL_KIND_RENEW_ALL,
                     CALL_KIND_OWNER},
            .calls = 2, .fault_kinds = FAULT_REFUSAL, .faults = 1, .timers = 1,
            .role = ROLE_FOLLOWER),
     .situations = {"a grant is taken back", "a call is split"}},
    {"listing", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM_BOTH, CALL_KIND_RELEASE, CALL_KIND_LIST}, .calls = 2,
            .fault_kinds = FAULT_LOSS, .faults = 1, .timers = 1),
     .situations = {"a grant is taken back", "a call is held back"}},
    {"parking", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE, CALL_KIND_OWNER}, .calls = 3, .timers = 2,
            .has_tiny_window = true),
     .situations = {"an origin is parked", "a grant is taken back"}},
    {"waits", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM_WAITING, CALL_KIND_TAKE}, .calls = 2, .rival_moves = 2),
     .situations = {"a wait is granted", "a grant is taken back"}},
    {"resent-wait", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM_WAITING, CALL_KIND_ACQUIRE}, .calls = 1,
            .fault_kinds = FAULTS_OF_LINKS, .faults = 2, .timers = 1, .rival_moves = 1),
     .situations = {"a wait is granted", "a command is repeated"}},
    {"tickets", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_ACQUIRE, CALL_KIND_ACQUIRE_STAYING}, .calls = 2, .rival_moves = 2),
     .situations = {"a wait is granted", "a ticket is withdrawn"}},
    {"refused-tickets", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_ACQUIRE, CALL_KIND_ACQUIRE_STAYING}, .calls = 2,
            .fault_kinds = FAULT_REFUSAL, .faults = 1, .rival_moves = 1),
     .situations = {"a wait is granted", "a ticket is withdrawn"}},
    {"late-withdrawal", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_ACQUIRE}, .calls = 2, .fault_kinds = FAULT_LOSS, .faults = 1,
            .timers = 1, .rival_moves = 1),
     .situations = {"a call is held back", "a ticket is withdrawn"}},
    {"expiry", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_REESTABLISH, CALL_KIND_OWNER}, .calls = 2,
            .clock_jumps = 2),
     .situations = {"something expires", "a lease ends before its reply",
                    "a lease is re-established"}},
    {"expiring-waits", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM_WAITING, CALL_KIND_ACQUIRE}, .calls = 1, .timers = 1,
            .role = ROLE_LEADER, .rival_moves = 1, .clock_jumps = 2),
     .situations = {"something expires", "a wait is granted"}},
    /* The limit that P13 states. All other rows are its control. */
    {"unread-grant", SEARCH_TIER_CI,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_OWNER}, .calls = 2,
            .fault_kinds = FAULT_UNREAD_GRANT, .faults = 1),
     .breaks = RULE_ORDER},

    {"three-at-the-leader", SEARCH_TIER_RELEASE,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE, CALL_KIND_OWNER}, .calls = 3,
            .fault_kinds = FAULT_ELECTION, .faults = 1, .role = ROLE_LEADER),
     .situations = {"a proposal outlives its leader", "a grant is taken back"}},
    {"two-elections", SEARCH_TIER_RELEASE,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_RELEASE}, .calls = 2, .fault_kinds = FAULT_ELECTION,
            .faults = 2, .role = ROLE_FOLLOWER),
     .situations = {"a proposal outlives its leader", "a command is repeated"}},
    {"expiry-with-faults", SEARCH_TIER_RELEASE,
     BOUNDS(.menu = {CALL_KIND_CLAIM, CALL_KIND_REESTABLISH}, .calls = 2,
            .fault_kinds = FAULT_ELECTION | FAULT_FORGOTTEN_ORIGIN, .faults = 1,
            .role = ROLE_LEADER, .clock_jumps = 2),
     .situations = {"a lease ends before its reply", "a command is repeated"}},
    {"tickets-in-an-election", SEARCH_TIER_RELEASE,
     BOUNDS(.menu = {CALL_KIND_ACQUIRE}, .calls = 2, .fault_kinds = FAULT_ELECTION, .faults = 1,
            .role = ROLE_LEADER, .rival_moves = 1),
     .situations = {"a proposal outlives its leader", "a ticket is withdrawn"}},
    {"expiring-tickets", SEARCH_TIER_RELEASE,
     BOUNDS(.menu = {CALL_KIND_ACQUIRE}, .calls = 2, .rival_moves = 1, .clock_jumps = 2),
     .situations = {"something expires", "a wait is granted", "a ticket is withdrawn"}},
    {0},
};

static unsigned begin(const void *bounds)
{
    world.bounds = bounds;
    node_begin();
    return steps_count();
}

static size_t save(uint8_t *out_bytes)
{
    memcpy(out_bytes, &world, sizeof world);
    return sizeof world + arena_save(out_bytes + sizeof world);
}

static void load(const uint8_t *bytes, size_t)
{
    memcpy(&world, bytes, sizeof world);
    arena_load(bytes + sizeof world);
}

int main(int argc, char **argv)
{
    const struct search_world searched = {.begin = begin,
                                          .step = steps_take,
                                          .describe = steps_describe,
                                          .fingerprint = world_fingerprint,
                                          .save = save,
                                          .load = load};
    return search_main(argc, argv, &searched, rows);
}
