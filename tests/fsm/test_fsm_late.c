/* Operations that may be late, as those over HTTP: none weakens a lease of its own owner. */
#include "tests/fsm/permit_verbs.h"
#include "tests/unit.h"

#define LATE .owner = "a", .key = "k", .late = true

static struct driver *driver;
static struct outcome first; /* the grant of "k" to "a", for 60 s */

static int setup(void **state)
{
    (void)state;
    driver = driver_create(NULL);
    first = CLAIM(driver, .owner = "a", .key = "k", .ttl_ms = 60000);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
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
