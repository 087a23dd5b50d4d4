/* R8 in full: what exactly-once costs stays bounded by what is unconfirmed and by an hour of nodes'
 * starts, whatever a node sends and however often it starts; what is too old is never carried out
 * again; and all of it is part of snapshots. */
#include <stdio.h>

#include "tests/fsm/driver.h"
#include "tests/unit.h"

#define REQUESTS      1000000u
#define IN_FLIGHT     64u /* of one node: what it has sent last is not confirmed */
#define STARTS        10000u
#define START_MS      1000u /* from one start of a node to the next */
#define LOOK_EACH     10000u
#define OUTCOME_BYTES 1024u /* more than is kept of one take */

static struct fsm_stats stats_of(const struct driver *driver)
{
    struct fsm_stats stats;
    fsm_stats(driver->fsm, &stats);
    return stats;
}

static struct op take_op(const char *owner, struct key_item *item)
{
    return driver_op(OP_KIND_TAKE, &(struct ask){.owner = owner, .key = "k"}, item);
}

/* The retry answers that nobody knows any more, and the lease is as it was. */
static void check_too_old(struct driver *driver, uint64_t sequence, enum status expected)
{
    struct key_item item;
    struct op op = take_op("late", &item);
    struct lease_view before;
    struct lease_view after;
    assert_true(driver_owner(driver, "k", &before));
    assert_int_equal(driver_repeat(driver, &op, sequence).status, expected);
    assert_true(driver_owner(driver, "k", &after));
    assert_true(before.token == after.token && slice_equal(before.owner, after.owner));
}

static void load_from_snapshot(struct driver *driver)
{
    struct fsm *loaded = driver_round_trip(driver);
    fsm_destroy(driver->fsm);
    driver->fsm = loaded;
}

UNIT(test_dedupe__a_million_requests_of_one_node_leave_what_is_unconfirmed)
{
    struct driver *driver = driver_create(nullptr);
    driver->unchecked = true;
    struct key_item item;
    struct op op = take_op("A", &item);
    uint64_t memory_len = 0;
    for (unsigned i = 1; i <= REQUESTS; i++) {
        driver->confirmed = driver->sequence > IN_FLIGHT ? driver->sequence - IN_FLIGHT : 0;
        assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
        if (i % LOOK_EACH == 0) {
            struct fsm_stats stats = stats_of(driver);
            assert_int_equal(stats.outcomes, IN_FLIGHT + 1);
            memory_len = memory_len == 0 ? stats.memory_len : memory_len;
            assert_true(stats.memory_len <= memory_len + OUTCOME_BYTES);
        }
    }
    load_from_snapshot(driver);
    check_too_old(driver, 1, STATUS_FORGOTTEN);
    check_too_old(driver, driver->confirmed, STATUS_FORGOTTEN);
    /* What is not confirmed is answered as it was, and not done again. */
    check_too_old(driver, driver->confirmed + 1, STATUS_OK);
    driver_destroy(driver);
}

UNIT(test_dedupe__ten_thousand_starts_leave_an_hour_of_origins)
{
    struct driver *driver = driver_create(nullptr);
    driver->unchecked = true;
    uint64_t hour = ORIGIN_RETENTION_MS_DEFAULT / START_MS;
    uint64_t origins[STARTS];
    uint64_t memory_len = 0;
    for (unsigned i = 0; i < STARTS; i++) {
        driver_pass(driver, START_MS);
        struct op open = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 7, .nonce = i + 1};
        origins[i] = driver_run(driver, &open).origin;
        driver->origin = origins[i];
        driver->sequence = 0;
        struct key_item item;
        struct op op = take_op("A", &item);
        assert_int_equal(driver_run(driver, &op).status, STATUS_OK); /* it dies unconfirmed */
        struct fsm_stats stats = stats_of(driver);
        assert_true(stats.origins <= hour + 2 && stats.outcomes <= hour + 2);
        if (i == hour + 2) {
            memory_len = stats.memory_len;
        }
        assert_true(i <= hour + 2 || stats.memory_len <= memory_len + OUTCOME_BYTES);
    }
    load_from_snapshot(driver);
    driver->origin = origins[0];
    check_too_old(driver, 1, STATUS_ORIGIN_UNKNOWN);
    driver->origin = origins[STARTS - hour / 2];
    check_too_old(driver, 1, STATUS_OK);
    driver_destroy(driver);
}
