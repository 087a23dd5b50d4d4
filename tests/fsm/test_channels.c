/* Channels of remote clients: a write that arrives after its channel was closed is refused, however
 * late it is. */
#include "fsm/tables/channels.h"

#include "tests/fsm/driver.h"
#include "tests/unit.h"

static struct driver *driver;

static int setup(void **)
{
    driver = driver_create(nullptr);
    driver_pass(driver, 100);
    return 0;
}

static int teardown(void **)
{
    fsm_destroy(driver_round_trip(driver));
    driver_destroy(driver);
    return 0;
}

static struct op take_op(struct client_channel channel)
{
    static struct key_item item;
    struct op op = driver_op(OP_KIND_TAKE, &(struct ask){.owner = "far", .key = "k"}, &item);
    op.remote = true;
    op.channel = channel;
    return op;
}

static enum status take(struct client_channel channel)
{
    struct op op = take_op(channel);
    return driver_run(driver, &op).status;
}

static struct client_channel opened(uint64_t id)
{
    return (struct client_channel){.id = id, .opened_ms = driver->clock_ms};
}

static void close_channel(struct client_channel channel)
{
    struct op op = {.kind = OP_KIND_CLOSE_CHANNEL, .channel = channel};
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
}

static void assert_holder(const char *owner)
{
    struct lease_view view;
    assert_true(driver_owner(driver, "k", &view));
    assert_true(slice_equal(view.owner, slice_text(owner)));
}

UNIT_WITH(test_channels__a_late_take_does_not_take_the_key_back, setup, teardown)
{
    close_channel(opened(1));
    close_channel(opened(1));
    (void)TAKE(driver, .owner = "near", .key = "k");
    assert_int_equal(take(opened(1)), STATUS_CHANNEL_CLOSED);
    assert_holder("near");
    assert_int_equal(take(opened(2)), STATUS_OK);
    assert_holder("far");
    assert_int_equal(fsm_format(driver->fsm), 4);
}

UNIT_WITH(test_channels__a_repeat_gets_its_stored_result_after_the_close, setup, teardown)
{
    struct op op = take_op(opened(1));
    uint64_t token = driver_run(driver, &op).outcomes[0].token;
    uint64_t sequence = driver->sequence;
    close_channel(opened(1));
    struct result again = driver_repeat(driver, &op, sequence);
    assert_int_equal(again.status, STATUS_OK);
    assert_int_equal(again.outcomes[0].token, token);
}

UNIT_WITH(test_channels__settling_leaves_a_remote_grant_alone, setup, teardown)
{
    assert_int_equal(take((struct client_channel){0}), STATUS_OK);
    struct result settled = driver_settle(driver, driver->sequence);
    assert_true(settled.settled_applied);
    assert_false(settled.settled_ended);
    assert_holder("far");
}

UNIT_WITH(test_channels__a_forgotten_channel_stays_closed, setup, teardown)
{
    struct client_channel idle = opened(1);
    driver_pass(driver, 1);
    struct client_channel closed = opened(2);
    close_channel(closed);
    driver_pass(driver, 1);
    struct client_channel younger = opened(3);
    driver_pass(driver, CHANNEL_RETENTION_MS - 1);
    close_channel(opened(4));
    assert_int_equal(take(idle), STATUS_OK);
    driver_pass(driver, 1);
    close_channel(opened(5));
    assert_int_equal(take(closed), STATUS_CHANNEL_CLOSED);
    assert_int_equal(take(idle), STATUS_CHANNEL_CLOSED);
    assert_int_equal(take(younger), STATUS_OK);
}

UNIT_WITH(test_channels__a_date_in_the_future_harms_nobody_else, setup, teardown)
{
    struct client_channel future = {.id = 1, .opened_ms = CLOCK_MS_MAX};
    assert_int_equal(take(future), STATUS_CHANNEL_CLOSED);
    close_channel(future);
    driver_pass(driver, CHANNEL_RETENTION_MS / 2);
    close_channel(opened(2));
    driver_pass(driver, CHANNEL_RETENTION_MS / 2 + 1);
    close_channel(opened(3));
    assert_int_equal(take(opened(4)), STATUS_OK);
}

UNIT_WITH(test_channels__a_recovery_closes_those_from_before, setup, teardown)
{
    struct client_channel before = opened(1);
    assert_int_equal(take(before), STATUS_OK);
    driver_pass(driver, 1);
    struct op op = {.kind = OP_KIND_RECOVER, .identity = *fsm_identity(driver->fsm)};
    op.identity.generation++;
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
    assert_int_equal(take(before), STATUS_CHANNEL_CLOSED);
    assert_int_equal(take(opened(2)), STATUS_OK);
}

UNIT_WITH(test_channels__no_more_than_the_limit_are_remembered, setup, teardown)
{
    struct channels channels;
    channels_init(&channels);
    const uint64_t last = CHANNELS_MAX + 10;
    for (uint64_t id = 1; id <= last; id++) {
        channels_close(&channels, (struct client_channel){.id = id, .opened_ms = id}, id);
    }
    assert_true(channels_consistent(&channels, last));
    assert_int_equal(channels.by_id.count, CHANNELS_MAX);
    for (uint64_t id = 1; id <= last; id++) {
        assert_false(channels_is_open(&channels, (struct client_channel){id, id}, last));
    }
    assert_true(channels_is_open(&channels, (struct client_channel){last + 1, 11}, last));
    channels_deinit(&channels);
}
