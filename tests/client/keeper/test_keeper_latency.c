/* A keeper whose requests take 15 ms to reach a real node, whose program the first argument names.
 */
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/rpc/client.h"
#include "fsm/base/units.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define LATENCY_MS      15u
#define KINDS           300u /* one after the other they would take 4.5 s */

struct gateway {
    struct fixture *fixture;
    struct io io;
    atomic_uint latency_ms;
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    enum tenure_outcome_kind peer; /* what a peer's claim got at the end of a stop */
};

static enum status send_late(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                             int cancel_fd)
{
    bool is_probe = memmem(bytes.base, bytes.len, "hello", 5) != nullptr;
    sleep_ms(is_probe ? 0 : atomic_load((atomic_uint *)ctx));
    return io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

/* Lease i has a namespace and a TTL of its own; the first is "box" in the default namespace. */
static void lease_namespace(unsigned i, char *out_ns, size_t size)
{
    (void)snprintf(out_ns, size, i == 0 ? "default" : "ns-%u", i);
}

static void open_gateway(struct gateway *gateway, unsigned kinds, uint64_t ttl_ms)
{
    const struct tenure_options options = {.socket = gateway->fixture->socket};
    const struct tenure_item item = {.key = "box"};
    gateway->io = *io_system();
    gateway->io.ctx = &gateway->latency_ms;
    gateway->io.send = send_late;
    assert_int_equal(client_create_with(&gateway->io, &options, &gateway->client, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(gateway->client, nullptr, &gateway->keeper, nullptr),
                     TENURE_ERROR_NONE);
    for (unsigned i = 0; i < kinds; i++) {
        char ns[16];
        struct tenure_reply *reply = nullptr;
        const struct tenure_call call = {
            .ns = ns, .ttl_ms = ttl_ms + i, .items = &item, .item_count = 1};
        lease_namespace(i, ns, sizeof ns);
        assert_int_equal(tenure_keeper_claim(gateway->keeper, &call, &reply, nullptr),
                         TENURE_ERROR_NONE);
        tenure_reply_free(reply);
    }
    atomic_store(&gateway->latency_ms, LATENCY_MS);
}

UNIT_WITH(test_keeper_latency__many_kinds_are_held_each_with_its_own_ttl,
          gateway_set_up, gateway_tear_down)
{
    struct gateway gateway = {.fixture = *state};
    unsigned held = 0;
    open_gateway(&gateway, KINDS, TTL_MS);
    sleep_ms(2 * TTL_MS);
    for (unsigned i = 0; i < KINDS; i++) {
        char ns[16];
        struct tenure_reply *reply = nullptr;
        const struct tenure_call call = {.ns = ns};
        lease_namespace(i, ns, sizeof ns);
        assert_int_equal(tenure_list(gateway.fixture->other, &call, &reply, nullptr),
                         TENURE_ERROR_NONE);
        held += reply->lease_count == 1 && reply->leases[0].ttl_ms == TTL_MS + i &&
                tenure_keeper_holds(gateway.keeper, ns, "box");
        tenure_reply_free(reply);
    }
    tenure_keeper_destroy(gateway.keeper);
    tenure_client_destroy(gateway.client);
    assert_int_equal(held, KINDS);
}

UNIT_WITH(test_keeper_latency__shutdown_releases_all_namespaces_at_once,
          gateway_set_up, gateway_tear_down)
{
    struct gateway gateway = {.fixture = *state};
    const struct tenure_shutdown how = {.deadline_ms = KINDS * LATENCY_MS - 500};
    open_gateway(&gateway, KINDS, 3 * WAIT_MS);
    assert_int_equal(tenure_client_shutdown(&gateway.client, &gateway.keeper, &how), 0);
    assert_int_equal(claimed_by_other(gateway.fixture, "box"), TENURE_OUTCOME_GRANTED);
}

static void outlast(uint64_t deadline_ns, unsigned by_ms)
{
    sleep_ms((unsigned)ns_to_ms_ceil(sub_or_zero_u64(deadline_ns, tenure_now_ns())) + by_ms);
}

static void stop_slowly(void *ctx, const char *, const char *key, uint64_t deadline_ns)
{
    struct gateway *gateway = ctx;
    outlast(deadline_ns, TTL_MS + TTL_MS / 3);
    gateway->peer = claimed_by_other(gateway->fixture, key);
}

UNIT_WITH(test_keeper_latency__a_stop_beyond_the_deadline_keeps_its_marker,
          gateway_set_up, gateway_tear_down)
{
    struct gateway gateway = {.fixture = *state};
    const struct tenure_shutdown how = {.deadline_ms = 1000, .stop = stop_slowly, .ctx = &gateway};
    open_gateway(&gateway, 1, TTL_MS);
    (void)tenure_client_shutdown(&gateway.client, &gateway.keeper, &how);
    assert_int_equal(gateway.peer, TENURE_OUTCOME_HELD);
}

/* A refresh may last a third of the TTL, which is 4 s here. */
UNIT_WITH(test_keeper_latency__the_end_of_a_teardown_gives_up_a_hanging_refresh,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 12000, .items = &item, .item_count = 1};
    assert_int_equal(tenure_teardown_begin(fixture->client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    sleep_ms(4100);
    uint64_t began_ns = tenure_now_ns();
    assert_int_not_equal(tenure_teardown_end(teardown, 50, nullptr), TENURE_ERROR_NONE);
    assert_true(tenure_now_ns() - began_ns <= 3000 * NS_PER_MS);
}

/* Like a relay that hangs, this passes on nothing more from the first connection that renews. */
struct relay {
    struct io io;
    uint64_t from_ns; /* spares the early renewal that a keeper sends when its watch begins */
    atomic_bool has_hung;
    atomic_int conn;
};

static enum status relay_send(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                              int cancel_fd)
{
    struct relay *relay = ctx;
    bool renews = memmem(bytes.base, bytes.len, "renew", 5) != nullptr ||
                  memmem(bytes.base, bytes.len, "heartbeat", 9) != nullptr;
    if (renews && tenure_now_ns() >= relay->from_ns && !atomic_exchange(&relay->has_hung, true)) {
        atomic_store(&relay->conn, conn);
    }
    return conn == atomic_load(&relay->conn)
               ? STATUS_OK
               : io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

static void relay_close(void *ctx, int conn, bool ours)
{
    int hung = conn;
    (void)atomic_compare_exchange_strong(&((struct relay *)ctx)->conn, &hung, -1);
    io_system()->close(nullptr, conn, ours);
}

static struct tenure_client *relay_client(struct relay *relay, const struct fixture *fixture)
{
    const struct tenure_options options = {.socket = fixture->socket};
    struct tenure_client *client = nullptr;
    *relay = (struct relay){.io = *io_system(), .conn = -1};
    relay->from_ns = tenure_now_ns() + ms_to_ns(1500);
    relay->io.ctx = relay;
    relay->io.send = relay_send;
    relay->io.close = relay_close;
    assert_int_equal(client_create_with(&relay->io, &options, &client, nullptr), TENURE_ERROR_NONE);
    return client;
}

UNIT_WITH(test_keeper_latency__a_renewal_leaves_a_silent_connection,
          gateway_set_up, gateway_tear_down)
{
    struct relay relay;
    struct tenure_client *client = relay_client(&relay, *state);
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 6000, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    while (!atomic_load(&relay.has_hung) && tenure_keeper_holds(keeper, nullptr, "box")) {
        sleep_ms(10);
    }
    outlast(tenure_keeper_until_ns(keeper, nullptr, "box"), 0);
    bool holds = tenure_keeper_holds(keeper, nullptr, "box");
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    assert_true(holds && atomic_load(&relay.has_hung));
}

/* The heartbeat could go on for 8 s, which would leave the release no time. */
UNIT_WITH(test_keeper_latency__the_end_of_a_teardown_leaves_a_silent_connection,
          gateway_set_up, gateway_tear_down)
{
    struct relay relay;
    struct tenure_client *client = relay_client(&relay, *state);
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 24000, .items = &item, .item_count = 1};
    assert_int_equal(tenure_teardown_begin(client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    while (!atomic_load(&relay.has_hung) && tenure_teardown_holds(teardown)) {
        sleep_ms(10);
    }
    uint64_t end_ns = tenure_now_ns() + ms_to_ns(7500);
    assert_int_equal(tenure_teardown_end(teardown, 7500, nullptr), TENURE_ERROR_NONE);
    tenure_client_destroy(client);
    assert_true(tenure_now_ns() < end_ns && atomic_load(&relay.has_hung));
}

/* Each request takes longer than a call's default timeout, and less than a third of the TTL. */
UNIT_WITH(test_keeper_latency__a_slow_renewal_may_finish, gateway_set_up, gateway_tear_down)
{
    struct gateway gateway = {.fixture = *state};
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "marked"};
    const struct tenure_call call = {.ttl_ms = 19500, .items = &item, .item_count = 1};
    open_gateway(&gateway, 1, call.ttl_ms);
    assert_int_equal(tenure_teardown_begin(gateway.client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    atomic_store(&gateway.latency_ms, TENURE_DEADLINE_MS_DEFAULT + 200);
    uint64_t renewed_ns = tenure_now_ns() + ms_to_ns(call.ttl_ms);
    uint64_t until_ns = 0;
    do {
        sleep_ms(50);
        until_ns = min_u64(tenure_keeper_until_ns(gateway.keeper, nullptr, "box"),
                           tenure_teardown_until_ns(teardown));
    } while (until_ns > tenure_now_ns() && until_ns < renewed_ns);
    atomic_store(&gateway.latency_ms, 0);
    (void)tenure_teardown_end(teardown, WAIT_MS, nullptr);
    tenure_keeper_destroy(gateway.keeper);
    tenure_client_destroy(gateway.client);
    assert_true(until_ns >= renewed_ns);
}

static enum status drop_one(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                            int cancel_fd)
{
    bool is_dropped = memmem(bytes.base, bytes.len, "long", 4) != nullptr &&
                      atomic_exchange((atomic_bool *)ctx, false);
    return is_dropped ? STATUS_OK : io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

/* The long lease's renewal is overdue after 4 s, and could go on for 8 s. */
UNIT_WITH(test_keeper_latency__an_unanswered_renewal_gives_way_to_a_shorter_lease,
          gateway_set_up, gateway_tear_down)
{
    const struct fixture *fixture = *state;
    const struct tenure_options options = {.socket = fixture->socket};
    struct tenure_item item = {.key = "long"};
    struct tenure_call call = {.ttl_ms = 12000, .items = &item, .item_count = 1};
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    atomic_bool drops = false;
    struct io io = *io_system();
    io.ctx = &drops;
    io.send = drop_one;
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    atomic_store(&drops, true);
    while (atomic_load(&drops) && tenure_keeper_holds(keeper, nullptr, "long")) {
        sleep_ms(10);
    }
    item.key = "short";
    call.ttl_ms = 7000;
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    outlast(tenure_keeper_until_ns(keeper, nullptr, "short"), 10);
    bool holds = tenure_keeper_holds(keeper, nullptr, "short");
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    assert_true(holds && !atomic_load(&drops));
}
