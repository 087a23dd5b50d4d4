/* Searches the state machine (fsm/), with the leader's check of re-establishments in front of it
 * (node/dispatch/reestablish_gate.h). Three callers make the calls of a row in every order, any
 * number of times. Time, the removal of ended records and settles are steps of their own.
 *
 * rules.c checks every step against docs/protocol.md:
 *
 *   - the outcome, and all that the command changes: 1.3 with its guard, identity and grace, the
 *     writes over HTTP, and 1.6 (P1, P2, P5, P9, Q1, Q2, Q4);
 *   - what time, a resent command and a settle change: 1.4 (P3, P4, P7);
 *   - that callers have what they were told, although a call that they gave up is applied late,
 *     over HTTP or under a channel (P13);
 *   - that one teardown runs at a time.
 *
 * It assumes that nodes build commands as world.c does, and that the log has the order of the
 * proposals. One call at a time is unanswered, and one is late. A release counts for the guard only
 * during the retention of tombstones.
 *
 * It leaves out several keys in one call, the limits on counts, the Redis port, wake-ups (Q5), the
 * departures of renew_all, restores, and a change of the leader. Due records are removed in one
 * order. fingerprint.c says which states count as equal. */
#include "tests/search/leases/world.h"

#define STEP(name)                                                                                 \
    {                                                                                              \
        .kind = STEP_##name                                                                        \
    }
/* The arguments are the caller, the operation, its TTL and any other fields of struct step. */
#define SEND(step, who, name, ...)                                                                 \
    {                                                                                              \
        .kind = (step), .caller = (who), .op = OP_KIND_##name, .ttl_ms = __VA_ARGS__               \
    }
#define CALL(...)       SEND(STEP_CALL, __VA_ARGS__)
#define UNANSWERED(...) SEND(STEP_UNANSWERED, __VA_ARGS__)
#define GIVE_UP(...)    SEND(STEP_GIVE_UP, 0, __VA_ARGS__)
/* Caller 0 may get the answer, or give the call up. */
#define EITHER(...) CALL(0, __VA_ARGS__), GIVE_UP(__VA_ARGS__)

#define EXTRA       .is_extra = true
#define GUARDED     .guard = GUARD_GRANTED
#define DESTROY     .destroy = true
#define REESTABLISH .reestablish = true
#define WAITS       .waits = true

#define HALF_OF_S    .needs = {{KEY_S, 1, 2}}
#define ALL_OF_S     .needs = {{KEY_S, 2, 2}}
#define S_ALONE      .needs = {{KEY_S, PERMIT_ALL, PERMIT_ALL}}
#define ALL_OF_T     .needs = {{KEY_T, 1, 1}}
#define T_AND_HALF_S .needs = {{KEY_T, 1, 1}, {KEY_S, 1, 2}}
#define HALF_OF_K    .needs = {{KEY_K, 1, 2}}

/* Callers 0 and 1 share an owner, and all tear the key down as teardown_claim.c does. */
static const struct step teardown[] = {
    STEP(TICK),
    STEP(REMOVE),
    STEP(RESEND),
    STEP(SETTLE),
    SEND(STEP_VOID, 2, TAKE, SHORT_MS),
    CALL(0, TAKE, SHORT_MS),
    CALL(0, CLAIM, LONG_MS, .identity = 'x'),
    CALL(0, CLAIM, SHORT_MS, DESTROY, .identity = '0'),
    CALL(0, CLAIM, SHORT_MS, DESTROY, .guard = GUARD_NAMED),
    CALL(0, HEARTBEAT, LONG_MS, GUARDED),
    CALL(0, RENEW, LONG_MS, REESTABLISH),
    CALL(0, RENEW, SHORT_MS, GUARDED),
    CALL(0, RENEW_ALL, SHORT_MS),
    CALL(0, RELEASE, 0, GUARDED),
    UNANSWERED(0, TAKE, SHORT_MS),
    UNANSWERED(0, CLAIM, SHORT_MS, DESTROY, .identity = '0'),
    CALL(1, CLAIM, SHORT_MS, DESTROY, .identity = '1'),
    CALL(1, CLAIM, SHORT_MS, DESTROY, .guard = GUARD_NAMED),
    CALL(1, HEARTBEAT, LONG_MS, GUARDED),
    CALL(1, RELEASE, 0, GUARDED),
    CALL(1, RELEASE_ALL, 0),
    UNANSWERED(1, CLAIM, SHORT_MS, DESTROY, .guard = GUARD_NAMED),
    CALL(2, TAKE, SHORT_MS, .meta = 'm'),
    CALL(2, CLAIM, LONG_MS, .identity = 'y'),
    CALL(2, CLAIM, SHORT_MS, DESTROY, .identity = '2'),
    CALL(2, HEARTBEAT, LONG_MS),
    CALL(2, RELEASE, 0),
    CALL(2, PURGE, 0),
    UNANSWERED(2, TAKE, SHORT_MS),
    CALL(2, ACQUIRE, SHORT_MS, .key = KEY_L, HALF_OF_K, WAITS),
};

/* Caller 0 re-establishes its lease under a guard. Caller 1 has the same owner. */
static const struct step guard[] = {
    STEP(TICK),
    STEP(REMOVE),
    STEP(SETTLE),
    STEP(FALL_BEHIND),
    CALL(0, TAKE, SHORT_MS),
    CALL(0, RENEW, SHORT_MS, REESTABLISH, GUARDED),
    UNANSWERED(0, RENEW, SHORT_MS, REESTABLISH, GUARDED),
    UNANSWERED(1, TAKE, SHORT_MS),
    CALL(1, ACQUIRE, SHORT_MS),
    CALL(1, CLAIM, SHORT_MS, DESTROY),
    CALL(1, RENEW, SHORT_MS, REESTABLISH),
    CALL(1, RELEASE, 0),
    CALL(1, RELEASE_ALL, 0, EXTRA),
    CALL(2, TAKE, SHORT_MS),
    CALL(2, CLAIM, SHORT_MS, DESTROY, EXTRA),
    CALL(2, RELEASE, 0),
    CALL(2, PURGE, 0, EXTRA),
    CALL(2, CLAIM, SHORT_MS, .key = KEY_L, HALF_OF_K, EXTRA),
};

/* The same with a permit on the key, and with few other calls. */
static const struct step guard_permit[] = {
    STEP(TICK),
    STEP(REMOVE),
    CALL(0, TAKE, SHORT_MS),
    CALL(0, RENEW, SHORT_MS, REESTABLISH, GUARDED),
    CALL(2, CLAIM, SHORT_MS, .key = KEY_L, HALF_OF_K),
    CALL(2, RELEASE, 0, .key = KEY_L),
    CALL(2, PURGE, 0),
};

/* Caller 2 adopts the key. Caller 0 is remote, so no settle may end its lease. */
static const struct step grace[] = {
    STEP(TICK),
    STEP(REMOVE),
    STEP(SETTLE),
    UNANSWERED(0, TAKE, LONG_MS),
    CALL(1, TAKE, SHORT_MS),
    UNANSWERED(1, TAKE, SHORT_MS),
    CALL(1, RELEASE, 0),
    CALL(1, RELEASE_ALL, 0),
    CALL(2, CLAIM, SHORT_MS, .adopt = true),
    CALL(2, PURGE, 0),
};

/* Caller 0 gives up any call, and goes on. */
#define LATE_CALLS                                                                                 \
    STEP(TICK), STEP(REMOVE), STEP(ARRIVE), EITHER(TAKE, SHORT_MS, WAITS),                         \
        EITHER(CLAIM, SHORT_MS, WAITS, .meta = '1'), EITHER(CLAIM, LONG_MS, .meta = '2'),          \
        EITHER(CLAIM, SHORT_MS, DESTROY, WAITS), EITHER(ACQUIRE, SHORT_MS),                        \
        EITHER(RENEW, SHORT_MS, REESTABLISH), CALL(0, RENEW, LONG_MS),                             \
        EITHER(RENEW_ALL, SHORT_MS), EITHER(HEARTBEAT, SHORT_MS), CALL(0, HEARTBEAT, LONG_MS),     \
        EITHER(RELEASE, 0), EITHER(RELEASE, 0, GUARDED), EITHER(RELEASE_ALL, 0),                   \
        CALL(1, TAKE, SHORT_MS), CALL(1, RELEASE, 0), CALL(1, CLAIM, SHORT_MS, DESTROY),           \
        EITHER(TAKE, LONG_MS, WAITS), EITHER(CLAIM, LONG_MS, DESTROY), EITHER(RENEW_ALL, LONG_MS), \
        EITHER(ACQUIRE, LONG_MS, .identity = 'x')

static const struct step http[] = {LATE_CALLS};
static const struct step channel[] = {LATE_CALLS, STEP(CLOSE)};

/* Caller 0 gives up waits and calls with permits over HTTP. */
static const struct step http_permits[] = {
    STEP(TICK),
    STEP(REMOVE),
    STEP(ARRIVE),
    STEP(END_WAIT),
    EITHER(ACQUIRE, SHORT_MS, WAITS, HALF_OF_S),
    EITHER(ACQUIRE, SHORT_MS, WAITS, ALL_OF_S),
    EITHER(ACQUIRE, SHORT_MS, WAITS),
    EITHER(ACQUIRE, SHORT_MS, WAITS, S_ALONE),
    EITHER(ACQUIRE, SHORT_MS, WAITS, T_AND_HALF_S),
    EITHER(CLAIM, SHORT_MS, DESTROY, HALF_OF_S),
    EITHER(CLAIM, SHORT_MS, ALL_OF_T),
    EITHER(RENEW, SHORT_MS, REESTABLISH, ALL_OF_T),
    EITHER(WITHDRAW, 0),
    CALL(0, RELEASE, 0),
    GIVE_UP(RELEASE, 0),
    CALL(1, TAKE, SHORT_MS),
    CALL(1, RELEASE, 0),
    CALL(1, CLAIM, SHORT_MS, .key = KEY_L, HALF_OF_S),
};

/* Three owners, each with a key of its own, compete for the permits of two other keys. */
static const struct step permits[] = {
    STEP(TICK),
    STEP(REMOVE),
    CALL(0, ACQUIRE, SHORT_MS, WAITS, HALF_OF_S),
    CALL(0, ACQUIRE, SHORT_MS, WAITS, ALL_OF_S),
    CALL(0, CLAIM, SHORT_MS, DESTROY, S_ALONE),
    CALL(0, RELEASE, 0),
    CALL(1, ACQUIRE, SHORT_MS, .key = KEY_L, WAITS, HALF_OF_S),
    CALL(1, RENEW, LONG_MS, .key = KEY_L, REESTABLISH, ALL_OF_S, EXTRA),
    CALL(1, TAKE, SHORT_MS, ALL_OF_T),
    CALL(1, WITHDRAW, 0, .key = KEY_L),
    CALL(2, ACQUIRE, SHORT_MS, .key = KEY_M, WAITS, T_AND_HALF_S),
    CALL(2, ACQUIRE, SHORT_MS, .key = KEY_S, WAITS),
};

#define BOUNDS(list, ...)                                                                          \
    &(const struct bounds)                                                                         \
    {                                                                                              \
        .steps = (list), .step_count = sizeof(list) / sizeof *(list), __VA_ARGS__                  \
    }
#define TWO_OWNERS   .owner_of = {0, 0, 1}
#define THREE_OWNERS .owner_of = {0, 1, 2}
#define READS_ENDS   .reads_ends = true
#define ALL_STEPS    .has_extras = true

#define TEARDOWN_SITUATIONS                                                                        \
    {                                                                                              \
        "TEARDOWN", "MISMATCH", "STALE", "HELD", "LOST", "RENEWED", "a settle ends a lease"        \
    }
#define GUARD_SITUATIONS                                                                           \
    {                                                                                              \
        "REESTABLISHED", "a hidden owner", "a hidden gap", "a harmless grant",                     \
            "a wait at the gate", "STALE"                                                          \
    }
#define HTTP_SITUATIONS                                                                            \
    {                                                                                              \
        "OVERTAKEN", "RENEWED", "RELEASED", "TEARDOWN"                                             \
    }
#define CHANNEL_SITUATIONS                                                                         \
    {                                                                                              \
        "CHANNEL_CLOSED", "RENEWED", "RELEASED"                                                    \
    }
#define PERMIT_SITUATIONS                                                                          \
    {                                                                                              \
        "FULL", "two permits on a key", "a ticket is continued"                                    \
    }

static const struct search_row rows[] = {
    {"teardown", SEARCH_TIER_CI, BOUNDS(teardown, TWO_OWNERS), TEARDOWN_SITUATIONS, nullptr},
    {"guard", SEARCH_TIER_CI, BOUNDS(guard, TWO_OWNERS, READS_ENDS), GUARD_SITUATIONS, nullptr},
    {"guard-permit",
     SEARCH_TIER_CI,
     BOUNDS(guard_permit, TWO_OWNERS, READS_ENDS),
     {"REESTABLISHED", "LAPSED"},
     nullptr},
    {"grace",
     SEARCH_TIER_CI,
     BOUNDS(grace, THREE_OWNERS, READS_ENDS, .port = PORT_NETWORK),
     {"GRACE", "an adoption", "a settle ends a lease"},
     nullptr},
    {"http", SEARCH_TIER_CI, BOUNDS(http, THREE_OWNERS, .port = PORT_HTTP), HTTP_SITUATIONS,
     nullptr},
    {"http-permits", SEARCH_TIER_CI, BOUNDS(http_permits, THREE_OWNERS, .port = PORT_HTTP),
     PERMIT_SITUATIONS, nullptr},
    {"channel", SEARCH_TIER_CI, BOUNDS(channel, THREE_OWNERS, .port = PORT_NETWORK),
     CHANNEL_SITUATIONS, nullptr},
    {"permits", SEARCH_TIER_CI, BOUNDS(permits, THREE_OWNERS), PERMIT_SITUATIONS, nullptr},

    {"guard-all", SEARCH_TIER_RELEASE, BOUNDS(guard, TWO_OWNERS, READS_ENDS, ALL_STEPS),
     GUARD_SITUATIONS, nullptr},
    {"permits-all", SEARCH_TIER_RELEASE, BOUNDS(permits, THREE_OWNERS, ALL_STEPS),
     PERMIT_SITUATIONS, nullptr},
    {0},
};

int main(int argc, char **argv)
{
    return search_main(argc, argv, &lease_world, rows);
}
