/* Whom an embedded node stays for, where all nodes are in one process. `a` is the only voter. */
#include <poll.h>
#include <stdatomic.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "tests/node/host_bed.h"
#include "tests/unit.h"

#define STAY_NS_MIN NS_PER_S

static char folder[64];

static int setup(void **)
{
    host_open(folder);
    return 0;
}

static int teardown(void **)
{
    host_close(folder);
    return 0;
}

static struct host_node *start_voter(void)
{
    struct host_node *a = host_start(folder, "a", nullptr);
    host_found(a);
    return a;
}

static struct host_node *start_non_voter(const struct host_node *a)
{
    struct host_node *b = host_start(folder, "b", a->address);
    assert_true(tenure_node_ready(b->node, HOST_WAIT_MS));
    return b;
}

static size_t announcement_count(const struct host_node *host)
{
    const struct tenure_call call = {.ns = "tenure.run", .deadline_ms = HOST_WAIT_MS};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_list(host->client, &call, &reply, nullptr), TENURE_ERROR_NONE);
    size_t count = reply->lease_count;
    tenure_reply_free(reply);
    return count;
}

static void await_announcements(const struct host_node *host, size_t count)
{
    for (unsigned waited_ms = 0; announcement_count(host) != count; waited_ms += 10) {
        assert_true(waited_ms < HOST_WAIT_MS);
        (void)poll(nullptr, 0, 10);
    }
}

static uint64_t time_stop(struct host_node *host)
{
    uint64_t began_ns = tenure_now_ns();
    host_stop(host);
    return tenure_now_ns() - began_ns;
}

UNIT_WITH(test_tenure_node_stop__non_voter_withdraws_and_does_not_stay, setup, teardown)
{
    struct host_node *a = start_voter();
    struct host_node *b = start_non_voter(a);
    tenure_node_announce_stop(b->node);
    tenure_node_announce_stop(b->node);
    await_announcements(a, 1);
    assert_true(time_stop(b) < STAY_NS_MIN);
    assert_int_equal(announcement_count(a), 0);
    host_stop(a);
}

UNIT_WITH(test_tenure_node_stop__lone_node_does_not_stay, setup, teardown)
{
    assert_true(time_stop(start_voter()) < STAY_NS_MIN);
}

UNIT_WITH(test_tenure_node_stop__one_thread_stops_announced_nodes_in_turn, setup, teardown)
{
    struct host_node *a = start_voter();
    struct host_node *b = start_non_voter(a);
    tenure_node_announce_stop(a->node);
    tenure_node_announce_stop(b->node);
    await_announcements(a, 2);
    assert_true(time_stop(a) + time_stop(b) < ms_to_ns(HOST_WAIT_MS));
}

struct gateway {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    atomic_bool has_stopped_sandbox;
    size_t left;
};

static void stop_slowly(void *ctx, const char *, const char *, uint64_t)
{
    struct gateway *gateway = ctx;
    (void)poll(nullptr, 0, 3000);
    gateway->has_stopped_sandbox = true;
}

static struct gateway open_gateway(const struct host_node *host)
{
    struct gateway gateway = {.client = tenure_node_client(host->node, nullptr, nullptr)};
    const struct tenure_keeper_options events = {0};
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 60000, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_keeper_create(gateway.client, &events, &gateway.keeper, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_take(gateway.keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    return gateway;
}

static void *shut_down(void *ctx)
{
    struct gateway *gateway = ctx;
    const struct tenure_shutdown how = {.deadline_ms = 10000, .stop = stop_slowly, .ctx = gateway};
    gateway->left = tenure_client_shutdown(&gateway->client, &gateway->keeper, &how);
    return nullptr;
}

UNIT_WITH(test_tenure_node_stop__voter_stays_for_a_shutdown_on_another_thread, setup, teardown)
{
    struct host_node *a = start_voter();
    struct host_node *b = start_non_voter(a);
    struct gateway gateway = open_gateway(b);
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, nullptr, shut_down, &gateway), 0);
    host_stop(a);
    bool has_stayed = gateway.has_stopped_sandbox;
    assert_int_equal(pthread_join(thread, nullptr), 0);
    assert_true(has_stayed);
    assert_int_equal(gateway.left, 0);
    host_stop(b);
}

UNIT_WITH(test_tenure_node_stop__client_shuts_down_after_its_node, setup, teardown)
{
    struct host_node *a = start_voter();
    struct gateway gateway = open_gateway(a);
    host_stop(a);
    (void)shut_down(&gateway);
    assert_int_equal(gateway.left, 1);
}

UNIT_WITH(test_tenure_node_stop__forked_child_announces_nothing, setup, teardown)
{
    struct host_node *a = start_voter();
    pid_t child = fork();
    if (child == 0) {
        tenure_node_announce_stop(a->node);
        (void)poll(nullptr, 0, 300);
        _exit(0);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    assert_int_equal(announcement_count(a), 0);
    host_stop(a);
}
