/* A node whose replies are well formed and do not answer what was asked: for whoever calls that is
 * a broken connection. Nothing crashes, and nothing is believed that was not said. */
#include <stdlib.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define TTL_MS 60000u
#define ANSWER(...)                                                                                \
    {                                                                                              \
        .kind = FAKE_STEP_ANSWER, .reply = { __VA_ARGS__ }                                         \
    }
#define OUTCOMES(array, count) ANSWER(.outcomes = (array), .outcome_count = (count))
#define GRANTED                                                                                    \
    {                                                                                              \
        .outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 5, .expiry_ms = TTL_MS}, .position = {  \
            .index = 10                                                                            \
        }                                                                                          \
    }
#define RELEASED                                                                                   \
    {                                                                                              \
        .outcome = {.kind = OUTCOME_KIND_RELEASED}, .position = {.index = 11 }                     \
    }

typedef enum tenure_error (*call_fn)(struct tenure_client *client, const struct tenure_call *call,
                                     struct tenure_reply **out_reply,
                                     struct tenure_failure *out_failure);

static const struct keyed_outcome granted[] = {GRANTED, GRANTED, GRANTED};
static const struct keyed_outcome released[] = {RELEASED, RELEASED, RELEASED};
static const struct tenure_item items[] = {{.key = "a"}, {.key = "b"}};

static struct tenure_client *connect_to(const struct fake_node *node)
{
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = fake_node_path(node), .owner = "me"};
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    return client;
}

/* Everything that is not a read may have been done. */
UNIT(test_malformed__a_write_ends_unknown)
{
    static const struct {
        call_fn ask;
        size_t keys;
        struct fake_step step;
    } rows[] = {
        {tenure_take, 1, OUTCOMES(granted, 0)},     {tenure_take, 1, OUTCOMES(granted, 2)},
        {tenure_take, 1, OUTCOMES(released, 1)},    {tenure_claim, 1, OUTCOMES(granted, 0)},
        {tenure_claim, 2, OUTCOMES(granted, 1)},    {tenure_claim, 2, OUTCOMES(granted, 3)},
        {tenure_renew, 1, OUTCOMES(granted, 1)},    {tenure_renew, 2, OUTCOMES(granted, 0)},
        {tenure_heartbeat, 1, OUTCOMES(nullptr, 0)},   {tenure_heartbeat, 1, OUTCOMES(granted, 1)},
        {tenure_release, 2, OUTCOMES(released, 1)}, {tenure_release, 1, OUTCOMES(granted, 1)},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct fake_node *node = fake_node_start(&rows[i].step, 1);
        struct tenure_client *client = connect_to(node);
        struct tenure_reply *reply = nullptr;
        bool has_ttl = rows[i].ask != tenure_release;
        const struct tenure_call call = {
            .ttl_ms = has_ttl ? TTL_MS : 0, .items = items, .item_count = rows[i].keys};
        assert_int_equal(rows[i].ask(client, &call, &reply, nullptr), TENURE_ERROR_UNKNOWN);
        assert_null(reply);
        assert_int_equal(fake_node_seen(node).requests, 1);
        tenure_client_destroy(client);
        fake_node_stop(node, false);
    }
}

/* It is asked again on a new connection. */
UNIT(test_malformed__a_read_is_asked_again)
{
    const struct lease_view lease = {.ns = slice_text("default"),
                                     .key = slice_text("a"),
                                     .owner = slice_text("me"),
                                     .state = LEASE_STATE_OWN};
    const struct lease_view twice[] = {lease, lease};
    const struct lease_view nobody = {0};
    const struct {
        call_fn ask;
        struct fake_step wrong;
    } rows[] = {
        {tenure_owner, ANSWER(.leases = &lease, .lease_count = 0)},
        {tenure_owner, ANSWER(.leases = twice, .lease_count = 2)},
        {tenure_list, ANSWER(.leases = twice, .lease_count = 2)},
        {tenure_list, ANSWER(.leases = &nobody, .lease_count = 1)},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const struct fake_step steps[] = {rows[i].wrong,
                                          ANSWER(.leases = &lease, .lease_count = 1)};
        struct fake_node *node = fake_node_start(steps, 2);
        struct tenure_client *client = connect_to(node);
        struct tenure_reply *reply = nullptr;
        const struct tenure_call call = {.items = items,
                                         .item_count = rows[i].ask == tenure_owner ? 1 : 0};
        assert_int_equal(rows[i].ask(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
        assert_int_equal(reply->lease_count, 1);
        assert_string_equal(reply->leases[0].key, "a");
        assert_int_equal(fake_node_seen(node).connections, 2);
        tenure_reply_free(reply);
        tenure_client_destroy(client);
        fake_node_stop(node, false);
    }
}

UNIT(test_malformed__a_keeper_keeps_nothing_of_it)
{
    const struct fake_step steps[] = {OUTCOMES(granted, 0), OUTCOMES(granted, 1),
                                      OUTCOMES(granted, 3)};
    struct fake_node *node = fake_node_start(steps, 3);
    struct tenure_client *client = connect_to(node);
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = items, .item_count = 2};
    const struct tenure_call release = {.items = items, .item_count = 2};
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_UNKNOWN);
        assert_null(reply);
        assert_false(tenure_keeper_holds(keeper, nullptr, "a"));
        assert_false(tenure_keeper_holds(keeper, nullptr, "b"));
    }
    assert_int_equal(tenure_keeper_release(keeper, &release, &reply, nullptr),
                     TENURE_ERROR_UNKNOWN);
    assert_null(reply);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* It asks again, as after every answer that was lost. */
UNIT(test_malformed__a_teardown_begins_by_its_own_answer)
{
    const struct fake_step steps[] = {OUTCOMES(granted, 0), OUTCOMES(granted, 2),
                                      OUTCOMES(granted, 1), OUTCOMES(released, 0),
                                      OUTCOMES(released, 1)};
    struct fake_node *node = fake_node_start(steps, 5);
    struct tenure_client *client = connect_to(node);
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = items, .item_count = 1};
    assert_int_equal(tenure_teardown_begin(client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(fake_node_seen(node).requests, 3);
    assert_true(tenure_teardown_holds(teardown));
    tenure_reply_free(reply);
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(fake_node_seen(node).requests, 5);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}
