/* Operations that may be late, as those over HTTP: none weakens a lease of its own owner, and an
 * ordered one changes nothing once its owner has written since. */
#include "tests/fsm/permit_verbs.h"
#include "tests/unit.h"

#define LATE .owner = "a", .key = "k", .late = true

static struct driver *driver;
static struct outcome first; /* the grant of "k" to "a", for 60 s */

static int setup(void **)
{
    driver = driver_create(nullptr);
    first = CLAIM(driver, .owner = "a", .key = "k", .ttl_ms = 60000);
    return 0;
}

static int teardown(void **)
{
    fsm_destroy(driver_round_trip(driver));
    driver_destroy(driver);
    return 0;
}

static void assert_unchanged(struct outcome outcome, enum outcome_kind kind)
{
    assert_int_equal(outcome.kind, kind);
    assert_int_equal(outcome.token, first.token);
    assert_int_equal(outcome.expiry_ms, first.expiry_ms);
}

UNIT_WITH(a_repeat_keeps_the_token_and_the_later_expiry, setup, teardown)
{
    assert_unchanged(CLAIM(driver, LATE, .ttl_ms = 59999), OUTCOME_KIND_GRANTED);
    assert_int_equal(fsm_format(driver->fsm), 5);
    assert_unchanged(ACQUIRE(driver, LATE), OUTCOME_KIND_GRANTED);
    assert_unchanged(RENEW(driver, LATE), OUTCOME_KIND_RENEWED);
    assert_int_equal(RENEW_ALL(driver, .owner = "a", .late = true).count, 1);
    assert_unchanged(RENEW(driver, LATE, .reestablish = true), OUTCOME_KIND_RENEWED);
    first.expiry_ms++;
    assert_unchanged(CLAIM(driver, LATE, .ttl_ms = 60001), OUTCOME_KIND_GRANTED);
}

UNIT_WITH(a_take_or_a_teardown_draws_a_token_but_does_not_shorten, setup, teardown)
{
    struct outcome taken = TAKE(driver, LATE);
    struct outcome marker = CLAIM(driver, LATE, .destroy = true);
    assert_true(first.token < taken.token && taken.token < marker.token);
    first.token = marker.token;
    assert_unchanged(CLAIM(driver, LATE, .destroy = true), OUTCOME_KIND_GRANTED);
    assert_unchanged(HEARTBEAT(driver, LATE), OUTCOME_KIND_RENEWED);
}

UNIT_WITH(a_take_from_a_peer_has_its_own_ttl, setup, teardown)
{
    struct outcome taken = TAKE(driver, .owner = "b", .key = "k", .late = true);
    assert_int_equal(taken.expiry_ms, driver->clock_ms + DRIVER_TTL_MS);
}

UNIT_WITH(permits_only_grow, setup, teardown)
{
    assert_kind(CLAIM(driver, LATE, WITH(PERMIT("p", 3, 5), EXCLUSIVE("q"))), GRANTED);
    assert_kind(CLAIM(driver, LATE, WITH(PERMIT("p", 1, 5), PERMIT("r", 2, 0))), GRANTED);
    assert_int_equal(describe(driver, "p").used, 3);
    assert_int_equal(describe(driver, "q").used, PERMIT_ALL);
    assert_int_equal(describe(driver, "r").used, 2);
    assert_kind(
        CLAIM(driver, LATE,
              WITH(EXCLUSIVE("4"), EXCLUSIVE("5"), EXCLUSIVE("6"), EXCLUSIVE("7"), EXCLUSIVE("8"))),
        GRANTED);
    assert_kind(CLAIM(driver, LATE, WITH(EXCLUSIVE("9"))), MISMATCH);
    assert_int_equal(describe(driver, "9").used, 0);
}

UNIT_WITH(settling_leaves_a_grant_that_a_repeat_has_reported, setup, teardown)
{
    uint64_t sequence = driver->sequence;
    assert_unchanged(CLAIM(driver, LATE), OUTCOME_KIND_GRANTED);
    assert_false(driver_settle(driver, sequence).settled_ended);
}

#define FENCED LATE, .fence_permits = true

UNIT_WITH(only_a_new_or_larger_permit_draws_a_token, setup, teardown)
{
    uint64_t added = ACQUIRE(driver, FENCED, WITH(PERMIT("p", 2, 5))).token;
    assert_true(added > first.token);
    assert_int_equal(fsm_format(driver->fsm), 6);
    assert_int_equal(ACQUIRE(driver, FENCED, WITH(PERMIT("p", 2, 9))).token, added);
    assert_int_equal(ACQUIRE(driver, FENCED, WITH(PERMIT("p", 1, 5))).token, added);
    struct outcome enlarged = ACQUIRE(driver, FENCED, WITH(PERMIT("p", 3, 5)));
    assert_true(enlarged.token > added && enlarged.held_before);
    assert_int_equal(enlarged.expiry_ms, first.expiry_ms);
    assert_kind(RENEW(driver, LATE, .guarded = true, .if_token = added), STALE);
}

UNIT_WITH(a_marker_draws_a_token_for_a_new_permit, setup, teardown)
{
    struct ask ask = {
        .owner = "a", .key = "k", .destroy = true, .fence_permits = true, WITH(EXCLUSIVE("p"))};
    uint64_t marker = CLAIM(driver, .owner = "a", .key = "k", .destroy = true).token;
    uint64_t added = driver_ask(driver, OP_KIND_CLAIM, &ask).token;
    assert_true(added > marker);
    assert_int_equal(driver_ask(driver, OP_KIND_CLAIM, &ask).token, added);
    assert_kind(HEARTBEAT(driver, .owner = "a", .key = "k", .guarded = true, .if_token = added),
                RENEWED);
}

UNIT_WITH(a_format_5_entry_keeps_the_token_for_a_new_permit, setup, teardown)
{
    assert_unchanged(ACQUIRE(driver, LATE, WITH(EXCLUSIVE("p"))), OUTCOME_KIND_GRANTED);
    assert_int_equal(fsm_format(driver->fsm), 5);
}

static struct position end_of_log(void)
{
    return (struct position){.index = fsm_index(driver->fsm), .place = POSITION_PLACE_END};
}

static enum status ordered(enum op_kind kind, const char *owner, struct position seen)
{
    struct key_item item;
    struct ask ask = {
        .owner = owner, .key = kind != OP_KIND_RELEASE_ALL ? "k" : nullptr, .seen = &seen};
    struct op op = driver_op(kind, &ask, &item);
    return driver_run(driver, &op).status;
}

UNIT_WITH(a_newer_lease_overtakes_each_ordered_write, setup, teardown)
{
    struct position seen = end_of_log();
    assert_unchanged(ACQUIRE(driver, LATE), OUTCOME_KIND_GRANTED);
    struct position present = end_of_log();
    for (enum op_kind kind = 1; kind <= OP_KIND_LAST; kind++) {
        if (op_kind_can_be_ordered(kind)) {
            assert_int_equal(ordered(kind, "a", seen), STATUS_OVERTAKEN);
        }
    }
    struct lease_view lease;
    assert_true(driver_owner(driver, "k", &lease) && lease.token == first.token);
    assert_int_equal(ordered(OP_KIND_CLAIM, "b", seen), STATUS_OK); /* the lease is a peer's */
    assert_int_equal(ordered(OP_KIND_RELEASE, "a", present), STATUS_OK);
    assert_false(driver_owner(driver, "k", &lease));
}

UNIT_WITH(a_newer_ticket_overtakes_until_it_expires, setup, teardown)
{
    struct position seen = end_of_log();
    assert_true(WAIT(driver, .owner = "b", .key = "k", .ttl_ms = 2000, .seen = &seen).queued);
    fsm_destroy(driver_round_trip(driver));
    driver->clock_ms += 2000;
    assert_int_equal(ordered(OP_KIND_WITHDRAW, "b", seen), STATUS_OVERTAKEN);
    assert_int_equal(describe(driver, "k").waiting, 1);
    driver->clock_ms++;
    assert_int_equal(ordered(OP_KIND_WITHDRAW, "b", seen), STATUS_OK);
}

UNIT_WITH(an_expired_lease_overtakes_nothing, setup, teardown)
{
    driver->clock_ms = first.expiry_ms;
    assert_int_equal(ordered(OP_KIND_CLAIM, "a", (struct position){0}), STATUS_OVERTAKEN);
    driver->clock_ms++;
    assert_int_equal(ordered(OP_KIND_CLAIM, "a", (struct position){0}), STATUS_OK);
}

UNIT_WITH(a_position_that_the_log_has_not_reached_is_refused, setup, teardown)
{
    struct position ahead = end_of_log();
    ahead.index++;
    assert_int_equal(ordered(OP_KIND_RELEASE, "a", ahead), STATUS_OVERTAKEN);
    assert_int_equal(ordered(OP_KIND_RELEASE, "a", ahead), STATUS_OK);
}

/* Runs an ordered operation of format 7 whose caller has seen nothing. */
static struct result outdated(enum op_kind kind, struct ask ask)
{
    struct key_item item;
    ask.seen = &(struct position){0};
    struct op op = driver_op(kind, &ask, &item);
    op.may_extend = true;
    op.may_share_ticket = op.ticket;
    return driver_run(driver, &op);
}

#define OUTDATED(kind, ...) outdated(OP_KIND_##kind, (struct ask){__VA_ARGS__})

UNIT_WITH(a_newer_lease_overtakes_only_a_claim_that_would_change_it, setup, teardown)
{
    assert_kind(CLAIM(driver, LATE, .meta = slice_text("m"), WITH(PERMIT("p", 2, 5))), GRANTED);
    assert_int_equal(OUTDATED(CLAIM, LATE).status, STATUS_OK);
    assert_int_equal(fsm_format(driver->fsm), 7);
    assert_int_equal(
        OUTDATED(ACQUIRE, LATE, .meta = slice_text("m"), WITH(PERMIT("p", 2, 5))).status,
        STATUS_OK);
    assert_int_equal(OUTDATED(CLAIM, LATE, .meta = slice_text("")).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(CLAIM, LATE, .identity = slice_text("i")).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(CLAIM, LATE, .destroy = true).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(CLAIM, LATE, WITH(PERMIT("p", 3, 5))).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(ACQUIRE, LATE, WITH(PERMIT("p", 2, 4))).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(ACQUIRE, LATE, WITH(PERMIT("p", 1, 4))).status, STATUS_OK);
}

#define WAITER .owner = "b", .key = "k", .late = true, .ticket = true

UNIT_WITH(an_older_wait_does_not_change_the_limit_of_a_ticket, setup, teardown)
{
    assert_true(OUTDATED(ACQUIRE, WAITER, WITH(PERMIT("p", 1, 5))).outcomes[0].queued);
    assert_int_equal(OUTDATED(ACQUIRE, WAITER, WITH(PERMIT("p", 1, 4))).status, STATUS_OVERTAKEN);
    assert_int_equal(OUTDATED(ACQUIRE, WAITER, WITH(PERMIT("p", 1, 5))).status, STATUS_OK);
}

UNIT_WITH(an_older_wait_shares_a_ticket_but_neither_shortens_nor_owns_it, setup, teardown)
{
    assert_false(OUTDATED(ACQUIRE, WAITER, .ttl_ms = 10000).outcomes[0].shares_ticket);
    struct position written = end_of_log();
    assert_true(OUTDATED(ACQUIRE, WAITER, .ttl_ms = 2000).outcomes[0].shares_ticket);
    fsm_destroy(driver_round_trip(driver));
    driver->clock_ms += 10000;
    assert_int_equal(OUTDATED(ACQUIRE, WAITER, WITH(EXCLUSIVE("p"))).status, STATUS_OVERTAKEN);
    assert_int_equal(ordered(OP_KIND_WITHDRAW, "b", written), STATUS_OK);
}
