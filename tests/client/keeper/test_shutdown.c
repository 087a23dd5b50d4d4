/* The end of a gateway, against a real node whose program is named by the first argument: what it
 * held is stopped under a marker or released, what a peer has is left alone, and nothing hangs. */
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define SLACK_NS 2000000000ull /* of a busy machine */

struct stops {
    struct fixture *fixture;
    unsigned count;
    unsigned pause_ms;
    char keys[8][32];
    uint64_t deadline_ns;
};

/* While a sandbox is being stopped nobody else is granted its key. */
static void stop_sandbox(void *ctx, const char *ns, const char *key, uint64_t deadline_ns)
{
    struct stops *stops = ctx;
    assert_string_equal(ns, "default");
    (void)snprintf(stops->keys[stops->count++], sizeof stops->keys[0], "%s", key);
    stops->deadline_ns = deadline_ns;
    sleep_ms(stops->pause_ms);
    assert_int_equal(claimed_by_other(stops->fixture, key), TENURE_OUTCOME_HELD);
}

static size_t shut_down(struct fixture *fixture, const struct tenure_shutdown *how)
{
    return tenure_client_shutdown(&fixture->client, &fixture->keeper, how);
}

static void expect_freed(const struct fixture *fixture)
{
    assert_null(fixture->client);
    assert_null(fixture->keeper);
}

UNIT_WITH(test_shutdown__leases_are_released, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    const struct tenure_shutdown how = {0};
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "elsewhere"};
    const struct tenure_call call = {
        .ns = "another", .ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    (void)claim(fixture, "a");
    (void)claim(fixture, "b");
    (void)claim(fixture, "lost");
    take_away(fixture, "lost");
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(shut_down(fixture, &how), 0);
    expect_freed(fixture);
    assert_int_equal(claimed_by_other(fixture, "a"), TENURE_OUTCOME_GRANTED);
    assert_int_equal(claimed_by_other(fixture, "b"), TENURE_OUTCOME_GRANTED);
    released_by_other(fixture, "lost"); /* which was not ours to release */
    assert_int_equal(tenure_claim(fixture->other, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
}

/* The first stop outlasts both leases: the second one has lapsed when its turn comes. */
UNIT_WITH(test_shutdown__sandboxes_are_stopped_one_by_one_under_claim,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct stops stops = {.fixture = fixture, .pause_ms = TTL_MS + TTL_MS / 2};
    const struct tenure_shutdown how = {
        .deadline_ms = WAIT_MS, .stop = stop_sandbox, .ctx = &stops};
    (void)claim(fixture, "a");
    (void)claim(fixture, "b");
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(shut_down(fixture, &how), 0);
    expect_freed(fixture);
    assert_int_equal(stops.count, 2);
    assert_string_equal(stops.keys[0], "a");
    assert_string_equal(stops.keys[1], "b");
    assert_in_range(stops.deadline_ns, began_ns + WAIT_MS * 1000000ull,
                    began_ns + WAIT_MS * 1000000ull + SLACK_NS);
    assert_int_equal(claimed_by_other(fixture, "a"), TENURE_OUTCOME_GRANTED);
    assert_int_equal(claimed_by_other(fixture, "b"), TENURE_OUTCOME_GRANTED);
}

static void take_the_rest(void *ctx, const char *, const char *key, uint64_t)
{
    struct stops *stops = ctx;
    (void)snprintf(stops->keys[stops->count++], sizeof stops->keys[0], "%s", key);
    take_away(stops->fixture, "b");
}

UNIT_WITH(test_shutdown__what_a_peer_has_by_then_is_left_alone, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct stops stops = {.fixture = fixture};
    const struct tenure_shutdown how = {
        .deadline_ms = WAIT_MS, .stop = take_the_rest, .ctx = &stops};
    (void)claim(fixture, "a");
    (void)claim(fixture, "b");
    assert_int_equal(shut_down(fixture, &how), 0);
    assert_int_equal(stops.count, 1);
    released_by_other(fixture, "b");
}

/* While "a" is being stopped, "b" becomes the lease of another process under our own name. */
static void stand_in(void *ctx, const char *, const char *, uint64_t)
{
    struct stops *stops = ctx;
    struct fixture *fixture = stops->fixture;
    struct tenure_client *twin = gateway_connect(fixture, tenure_client_owner(fixture->client));
    const struct tenure_item item = {.key = "b"};
    const struct tenure_call call = {.ttl_ms = WAIT_MS, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    stops->count++;
    take_away(fixture, "b");
    released_by_other(fixture, "b");
    assert_int_equal(tenure_claim(twin, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
    tenure_client_destroy(twin);
}

UNIT_WITH(test_shutdown__another_process_of_our_name_keeps_its_lease_D18,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct stops stops = {.fixture = fixture};
    const struct tenure_shutdown how = {.deadline_ms = WAIT_MS, .stop = stand_in, .ctx = &stops};
    (void)claim(fixture, "a");
    (void)claim(fixture, "b");
    (void)shut_down(fixture, &how);
    assert_int_equal(stops.count, 1);
    assert_int_equal(claimed_by_other(fixture, "b"), TENURE_OUTCOME_HELD);
}

/* A call of the keeper may hang when the time is over: then everything stays, to be tried again. */
UNIT_WITH(test_shutdown__a_silent_node_costs_the_deadline_and_no_more,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct stops stops = {.fixture = fixture};
    struct tenure_shutdown how = {.deadline_ms = 200, .stop = stop_sandbox, .ctx = &stops};
    (void)claim(fixture, "a");
    expect_event(fixture, TENURE_EVENT_SAFE, "a");
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(shut_down(fixture, &how), 1);
    assert_true(tenure_now_ns() - began_ns < 200000000u + SLACK_NS);
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
    if (fixture->client != nullptr) {
        how.deadline_ms = WAIT_MS;
        (void)shut_down(fixture, &how);
    }
    expect_freed(fixture);
}

UNIT_WITH(test_shutdown__without_a_keeper_the_client_ends, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    const struct tenure_shutdown how = {0};
    assert_int_equal(tenure_client_shutdown(&fixture->other, nullptr, &how), 0);
    assert_null(fixture->other);
}

UNIT_WITH(test_shutdown__the_options_may_be_null, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    assert_int_equal(shut_down(fixture, nullptr), 0);
    expect_freed(fixture);
}

struct quitter {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    size_t left;
    atomic_bool may; /* no call of the two is under way any more */
    atomic_int thread; /* that has done it */
};

static void on_event_quit(void *ctx, const struct tenure_event *)
{
    struct quitter *quitter = ctx;
    const struct tenure_shutdown how = {.deadline_ms = WAIT_MS};
    while (!atomic_load(&quitter->may)) {
        sleep_ms(1);
    }
    quitter->left = tenure_client_shutdown(&quitter->client, &quitter->keeper, &how);
    atomic_store(&quitter->thread, gettid());
}

UNIT_WITH(test_shutdown__works_from_a_listener_C8, gateway_set_up, gateway_tear_down)
{
    struct quitter quitter = {.client = gateway_connect(*state, "gateway-c")};
    const struct tenure_keeper_options options = {.on_event = on_event_quit, .ctx = &quitter};
    assert_int_equal(tenure_keeper_create(quitter.client, &options, &quitter.keeper, nullptr),
                     TENURE_ERROR_NONE);
    const struct tenure_item items[] = {{.key = "box"}, {.key = "never-told"}};
    const struct tenure_call call = {.ttl_ms = 3 * WAIT_MS, .items = items, .item_count = 2};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_keeper_claim(quitter.keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    atomic_store(&quitter.may, true);
    while (atomic_load(&quitter.thread) == 0 || tgkill(getpid(), quitter.thread, 0) == 0) {
        sleep_ms(1); /* until that thread is gone, too */
    }
    assert_true(quitter.left == 0 && quitter.keeper == nullptr && quitter.client == nullptr);
    assert_int_equal(claimed_by_other(*state, "box"), TENURE_OUTCOME_GRANTED);
}
