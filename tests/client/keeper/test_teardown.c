/* A held teardown at a node that does what a script says: what is not answered is asked again. */
#include <stdlib.h>

#include <poll.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define LONG_MS  20000u /* for hangs */
#define SHORT_MS 500u
#define TTL_MS   3000u /* of a marker that is refreshed */
#define TEXT(literal)                                                                              \
    {                                                                                              \
        .base = (const uint8_t *)(literal), .len = sizeof(literal) - 1                             \
    }
#define OUTCOME(what)                                                                              \
    {                                                                                              \
        .outcome = {.kind = OUTCOME_KIND_##what, .token = 5}, .position = {.index = 10 }           \
    }
#define ANSWER(with)                                                                               \
    {                                                                                              \
        .kind = FAKE_STEP_ANSWER, .reply = {.outcomes = &(with), .outcome_count = 1 }              \
    }
#define START(steps, ttl_ms) start((steps), sizeof(steps) / sizeof(steps)[0], (ttl_ms))

static const struct keyed_outcome granted = OUTCOME(GRANTED);
static const struct keyed_outcome renewed = OUTCOME(RENEWED);
static const struct keyed_outcome released = OUTCOME(RELEASED);
static const struct tenure_item item = {.key = "box"};

struct bed {
    struct fake_node *node;
    struct tenure_client *client;
    struct tenure_teardown *teardown;
};

/* The first step grants the marker. */
static struct bed start(const struct fake_step *steps, size_t count, uint64_t ttl_ms)
{
    struct bed bed = {.node = fake_node_start(steps, count)};
    struct tenure_reply *reply = nullptr;
    const struct tenure_options options = {.socket = fake_node_path(bed.node), .owner = "me"};
    const struct tenure_call call = {.ttl_ms = ttl_ms, .items = &item, .item_count = 1};
    assert_int_equal(tenure_client_create(&options, &bed.client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_teardown_begin(bed.client, &call, &bed.teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_non_null(bed.teardown);
    tenure_reply_free(reply);
    return bed;
}

static void stop(struct bed *bed)
{
    tenure_client_destroy(bed->client);
    fake_node_stop(bed->node, false);
}

UNIT(test_teardown__a_lost_answer_does_not_leave_the_marker)
{
    const struct fake_step steps[] = {
        ANSWER(granted),
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_HANG_UP},
        ANSWER(released),
    };
    struct bed bed = START(steps, LONG_MS * 3);
    assert_int_equal(tenure_teardown_end(bed.teardown, LONG_MS, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(fake_node_seen(bed.node).requests, 4);
    stop(&bed);
}

/* At the deadline, or when the node refuses what it may have done before. */
UNIT(test_teardown__what_may_be_left_is_unknown)
{
    const struct fake_step steps[] = {
        ANSWER(granted),
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_QUARANTINED}},
    };
    for (size_t count = 2; count <= 3; count++) {
        struct tenure_failure failure;
        struct bed bed = start(steps, count, LONG_MS * 3);
        assert_int_equal(tenure_teardown_end(bed.teardown, SHORT_MS, &failure),
                         TENURE_ERROR_UNKNOWN);
        assert_int_equal(failure.error, TENURE_ERROR_UNKNOWN);
        assert_in_range(fake_node_seen(bed.node).requests, 3, 15);
        stop(&bed);
    }
}

/* And not a third of the TTL later, which two of them would not survive. */
UNIT(test_teardown__an_unanswered_refresh_comes_again_soon)
{
    const struct fake_step steps[] = {ANSWER(granted),
                                      {.kind = FAKE_STEP_HANG_UP},
                                      {.kind = FAKE_STEP_HANG_UP},
                                      ANSWER(renewed),
                                      ANSWER(released)};
    struct bed bed = START(steps, TTL_MS);
    uint64_t began_ns = tenure_now_ns();
    while (fake_node_seen(bed.node).requests < 4) {
        assert_true(tenure_now_ns() - began_ns < ms_to_ns(TTL_MS - TTL_MS / 10));
        (void)poll(nullptr, 0, 5);
    }
    assert_true(tenure_teardown_holds(bed.teardown));
    assert_int_equal(tenure_teardown_end(bed.teardown, LONG_MS, nullptr), TENURE_ERROR_NONE);
    stop(&bed);
}

/* --- a gateway that ends ---------------------------------------------------------------------- */

struct gateway {
    struct fake_node *node;
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    unsigned stops;
};

static void on_stop(void *ctx, const char *, const char *key, uint64_t)
{
    struct gateway *gateway = ctx;
    assert_string_equal(key, item.key);
    gateway->stops++;
}

static enum tenure_error acquire(struct gateway *gateway)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.ttl_ms = LONG_MS * 3, .items = &item, .item_count = 1};
    enum tenure_error error = tenure_keeper_claim(gateway->keeper, &call, &reply, nullptr);
    tenure_reply_free(reply);
    return error;
}

/* The first step grants the lease. */
static struct gateway open_gateway(const struct fake_step *steps, size_t count)
{
    struct gateway gateway = {.node = fake_node_start(steps, count)};
    const struct tenure_options options = {.socket = fake_node_path(gateway.node), .owner = "me"};
    assert_int_equal(tenure_client_create(&options, &gateway.client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(gateway.client, nullptr, &gateway.keeper, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(acquire(&gateway), TENURE_ERROR_NONE);
    return gateway;
}

static void end_gateway(struct gateway *gateway, bool stops)
{
    const struct tenure_shutdown how = {
        .deadline_ms = LONG_MS, .stop = stops ? on_stop : nullptr, .ctx = gateway};
    assert_int_equal(tenure_client_shutdown(&gateway->client, &gateway->keeper, &how), 0);
    assert_int_equal(gateway->stops, stops ? 1 : 0);
    fake_node_stop(gateway->node, false);
}

UNIT(test_teardown__a_gateway_releases_behind_a_lost_answer)
{
    const struct fake_step steps[] = {
        ANSWER(granted), {.kind = FAKE_STEP_HANG_UP}, ANSWER(released)};
    struct gateway gateway = open_gateway(steps, 3);
    end_gateway(&gateway, false);
}

/* What was acquired again has another token than the keeper knows. */
static const struct keyed_outcome stale = {
    .outcome = {.kind = OUTCOME_KIND_STALE,
                .holder = {.owner = TEXT("me"), .state = LEASE_STATE_OWN, .token = 9}},
    .position = {.index = 11}};

/* The keeper asks at once what came of it. That is not answered either, or the end of the gateway
 * would find the token known, if that came first. */
static void acquire_unheard(struct gateway *gateway)
{
    uint64_t end_ns = tenure_now_ns() + ms_to_ns(LONG_MS);
    assert_int_equal(acquire(gateway), TENURE_ERROR_UNKNOWN);
    while (fake_node_seen(gateway->node).requests < 3) {
        assert_true(tenure_now_ns() < end_ns);
        (void)poll(nullptr, 0, 1);
    }
}

UNIT(test_teardown__a_gateway_releases_an_unheard_grant)
{
    const struct fake_step steps[] = {ANSWER(granted),
                                      {.kind = FAKE_STEP_HANG_UP},
                                      {.kind = FAKE_STEP_HANG_UP},
                                      ANSWER(stale),
                                      ANSWER(released)};
    struct gateway gateway = open_gateway(steps, 5);
    acquire_unheard(&gateway);
    end_gateway(&gateway, false);
}

UNIT(test_teardown__a_gateway_stops_what_an_unheard_grant_was_for)
{
    const struct fake_step steps[] = {ANSWER(granted),
                                      {.kind = FAKE_STEP_HANG_UP},
                                      {.kind = FAKE_STEP_HANG_UP},
                                      ANSWER(stale),
                                      ANSWER(granted),
                                      ANSWER(released)};
    struct gateway gateway = open_gateway(steps, 6);
    acquire_unheard(&gateway);
    end_gateway(&gateway, true);
}
