/* The library against a node that does what a script says: retries, lost and late replies,
 * deadlines, forks (hazards C6, C7, C9, C10, C12, D18). */
#include <stdlib.h>

#include <dirent.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/client.h"
#include "client/tenure_admin.h"
#include "tests/bench/time_bound.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

/* By how much a call may outlive its deadline. The larger one only tells a call that hangs. */
#define SLACK_NS ((time_bounds_apply() ? 100 : 2000) * NS_PER_MS)
#define TEXT(literal)                                                                              \
    {                                                                                              \
        .base = (const uint8_t *)(literal), .len = sizeof(literal) - 1                             \
    }

static const struct keyed_outcome granted[] = {
    {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 77, .expiry_ms = 31000},
     .position = {.index = 9, .place = 1},
     .clock_ms = 1000}};
static const struct keyed_outcome held[] = {{.outcome = {.kind = OUTCOME_KIND_HELD,
                                                         .holder = {.owner = TEXT("gateway-a"),
                                                                    .state = LEASE_STATE_OWN,
                                                                    .token = 5,
                                                                    .ms_left = 1200}},
                                             .position = {.index = 9, .place = 1},
                                             .clock_ms = 1000}};

#define REPLY_WITH(array)                                                                          \
    {                                                                                              \
        .position = {.index = 9, .place = 1}, .clock_ms = 1000, .outcomes = (array),               \
        .outcome_count = sizeof(array) / sizeof(array)[0]                                          \
    }
#define STEP(what)                                                                                 \
    {                                                                                              \
        .kind = FAKE_STEP_##what, .reply = REPLY_WITH(granted)                                     \
    }
#define STEP_ERROR(name)                                                                           \
    {                                                                                              \
        .kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_##name }                              \
    }

static const struct tenure_item item = {.key = "sbx-1"};
static const struct tenure_call call = {.ttl_ms = 30000, .items = &item, .item_count = 1};

/* A client at the node, with this deadline. */
static struct tenure_client *client_of(const char *path, uint64_t deadline_ms)
{
    struct tenure_options options = {.socket = path, .owner = "me", .deadline_ms = deadline_ms};
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    return client;
}

/* The take of a client that is expected to end so; returns how long it took. */
static uint64_t take_expecting(struct tenure_client *client, enum tenure_error expected)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    uint64_t began_ns = tenure_now_ns();
    enum tenure_error error = tenure_take(client, &call, &reply, &failure);
    uint64_t took_ns = tenure_now_ns() - began_ns;
    assert_int_equal(error, expected);
    assert_int_equal(failure.error, expected);
    assert_int_equal(reply != nullptr, expected == TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    return took_ns;
}

UNIT(test_client__a_grant_arrives_with_everything)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_reply *reply = nullptr;
    uint64_t before_ns = tenure_now_ns();
    assert_int_equal(tenure_claim(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
    uint64_t after_ns = tenure_now_ns();
    assert_int_equal(reply->outcome_count, 1);
    const struct tenure_outcome *outcome = &reply->outcomes[0];
    assert_int_equal(outcome->kind, TENURE_OUTCOME_GRANTED);
    assert_string_equal(outcome->key, "sbx-1");
    assert_int_equal(outcome->token, 77);
    assert_int_equal(outcome->ms_left, 30000);
    assert_int_equal(outcome->index, 9);
    assert_int_equal(outcome->place, 1);
    assert_int_equal(outcome->clock_ms, 1000);
    assert_null(outcome->holder.owner);
    /* t_sent + TTL - 1 % */
    assert_true(outcome->deadline_ns >= before_ns + 29700 * NS_PER_MS);
    assert_true(outcome->deadline_ns <= after_ns + 29700 * NS_PER_MS);
    struct fake_seen seen = fake_node_seen(node);
    assert_string_equal(seen.owner, "me");
    assert_string_equal(seen.key, "sbx-1");
    assert_int_equal(seen.op.ttl_ms, 30000);
    assert_true(seen.deadline_ns >= before_ns + 5000 * NS_PER_MS);
    assert_true(seen.deadline_ns <= after_ns + 5000 * NS_PER_MS);
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* The node may first submit it long after it was sent, and the lease begins then. */
UNIT(test_client__a_lease_that_was_waited_for_lasts_as_long)
{
    struct fake_step step = STEP(ANSWER);
    step.reply.waited_ms = 700;
    struct fake_node *node = fake_node_start(&step, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 2000);
    struct tenure_call waiting = call;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    waiting.wait_ms = 2001;
    assert_int_equal(tenure_claim(client, &waiting, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "wait_ms");
    waiting.wait_ms = 2000;
    uint64_t before_ns = tenure_now_ns();
    assert_int_equal(tenure_claim(client, &waiting, &reply, nullptr), TENURE_ERROR_NONE);
    uint64_t after_ns = tenure_now_ns();
    assert_true(reply->outcomes[0].deadline_ns >= before_ns + 30400 * NS_PER_MS);
    assert_true(reply->outcomes[0].deadline_ns <= after_ns + 30400 * NS_PER_MS);
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__a_refusal_names_the_holder)
{
    const struct fake_step steps[] = {{.kind = FAKE_STEP_ANSWER, .reply = REPLY_WITH(held)}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_claim(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
    const struct tenure_outcome *outcome = &reply->outcomes[0];
    assert_int_equal(outcome->kind, TENURE_OUTCOME_HELD);
    assert_string_equal(outcome->holder.owner, "gateway-a");
    assert_int_equal(outcome->holder.state, TENURE_STATE_OWN);
    assert_int_equal(outcome->holder.token, 5);
    assert_int_equal(outcome->holder.ms_left, 1200);
    assert_int_equal(outcome->deadline_ns, 0);
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__construction_never_connects)
{
    struct tenure_client *client = client_of("/nowhere/at/all", 0);
    tenure_client_destroy(client);
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    client = client_of(fake_node_path(node), 0);
    assert_int_equal(fake_node_seen(node).connections, 0);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__one_connection_serves_one_call_after_the_other)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    for (int i = 0; i < 20; i++) {
        (void)take_expecting(client, TENURE_ERROR_NONE);
    }
    assert_int_equal(fake_node_seen(node).connections, 1);
    assert_int_equal(fake_node_seen(node).requests, 20);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* P8: after the last byte nothing is sent again. */
UNIT(test_client__a_lost_reply_is_unknown_and_not_sent_again)
{
    const struct fake_step steps[] = {STEP(HANG_UP), STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 2);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    (void)take_expecting(client, TENURE_ERROR_UNKNOWN);
    assert_int_equal(fake_node_seen(node).requests, 1);
    (void)take_expecting(client, TENURE_ERROR_NONE);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__a_read_is_asked_again)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_ANSWER, .reply = {.count = 12, .clock_ms = 5}}};
    struct fake_node *node = fake_node_start(steps, 2);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_count(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->count, 12);
    assert_int_equal(fake_node_seen(node).requests, 2);
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__what_is_not_done_is_tried_again_inside_the_deadline)
{
    const struct fake_step steps[] = {STEP_ERROR(NO_LEADER), STEP(REFUSE_ALL),
                                      STEP_ERROR(OVERLOADED), STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 4);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    (void)take_expecting(client, TENURE_ERROR_NONE);
    assert_int_equal(fake_node_seen(node).requests, 4);
    assert_int_equal(fake_node_seen(node).connections, 2);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__unavailable_to_the_end_is_unavailable)
{
    const struct fake_step steps[] = {STEP_ERROR(NO_QUORUM)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 200);
    struct tenure_failure failure;
    struct tenure_reply *reply = nullptr;
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_take(client, &call, &reply, &failure), TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() - began_ns <= 200 * NS_PER_MS + SLACK_NS);
    assert_string_equal(failure.status, "NO_QUORUM");
    assert_string_equal(failure.message, "no quorum: a majority of the voters does not answer");
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* C6 */
UNIT(test_client__replies_are_matched_by_id)
{
    const struct fake_step steps[] = {STEP(STRAY_FIRST)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    for (int i = 0; i < 3; i++) {
        struct tenure_reply *reply = nullptr;
        assert_int_equal(tenure_take(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
        assert_int_equal(reply->clock_ms, 1000);
        tenure_reply_free(reply);
    }
    assert_int_equal(fake_node_seen(node).connections, 1);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* A late reply never reaches the next call; its node learns that nobody took it and settles. */
UNIT(test_client__a_late_reply_is_dropped)
{
    struct fake_step steps[] = {STEP(LATE), STEP(ANSWER)};
    steps[0].delay_ms = 400;
    steps[0].reply.clock_ms = 666;
    struct fake_node *node = fake_node_start(steps, 2);
    struct tenure_client *client = client_of(fake_node_path(node), 100);
    assert_true(take_expecting(client, TENURE_ERROR_UNKNOWN) <= 100 * NS_PER_MS + SLACK_NS);
    struct tenure_call patient = call;
    patient.deadline_ms = 5000;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_take(client, &patient, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->clock_ms, 1000);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).write_failures, 1);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__half_a_reply_is_no_reply)
{
    const struct fake_step steps[] = {STEP(HALF), STEP(GARBAGE), STEP(ANSWER_CLOSE)};
    struct fake_node *node = fake_node_start(steps, 3);
    struct tenure_client *client = client_of(fake_node_path(node), 100);
    assert_true(take_expecting(client, TENURE_ERROR_UNKNOWN) <= 100 * NS_PER_MS + SLACK_NS);
    (void)take_expecting(client, TENURE_ERROR_UNKNOWN); /* garbage */
    (void)take_expecting(client, TENURE_ERROR_NONE);    /* closed after it was wholly there */
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* An idle connection is looked at before it is used. */
UNIT(test_client__a_restarted_node_costs_no_error)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    char path[160];
    (void)snprintf(path, sizeof path, "%s", fake_node_path(node));
    struct tenure_client *client = client_of(path, 0);
    for (int i = 0; i < 5; i++) {
        (void)take_expecting(client, TENURE_ERROR_NONE);
        fake_node_stop(node, true);
        node = fake_node_start_at(path, steps, 1);
    }
    (void)take_expecting(client, TENURE_ERROR_NONE);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

struct late_start {
    char path[160];
    struct fake_node *node;
};

static void *start_late(void *ctx)
{
    struct late_start *late = ctx;
    const struct fake_step steps[] = {STEP(ANSWER)};
    (void)io_system()->await(nullptr, -1, 0, tenure_now_ns() + 150 * NS_PER_MS);
    late->node = fake_node_start_at(late->path, steps, 1);
    return nullptr;
}

UNIT(test_client__a_node_that_comes_back_in_time_is_used)
{
    struct late_start late = {0};
    char folder[128];
    fake_folder_make(folder, sizeof folder);
    (void)snprintf(late.path, sizeof late.path, "%s/api.sock", folder);
    struct tenure_client *client = client_of(late.path, 3000);
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, nullptr, start_late, &late), 0);
    (void)take_expecting(client, TENURE_ERROR_NONE);
    assert_int_equal(pthread_join(thread, nullptr), 0);
    tenure_client_destroy(client);
    fake_node_stop(late.node, false);
}

static uint64_t cpu_ns(void)
{
    struct rusage usage;
    assert_int_equal(getrusage(RUSAGE_THREAD, &usage), 0);
    uint64_t us = (uint64_t)usage.ru_utime.tv_sec * 1000000 + (uint64_t)usage.ru_utime.tv_usec +
                  (uint64_t)usage.ru_stime.tv_sec * 1000000 + (uint64_t)usage.ru_stime.tv_usec;
    return us * 1000;
}

/* C9: no socket; a socket without a listener; a listener that never accepts; one that never
 * answers. */
UNIT(test_client__an_absent_node_costs_the_deadline_and_no_more)
{
    char folder[64];
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    fake_folder_make(folder, sizeof folder);
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s/api.sock", folder);
    const char *path = address.sun_path;
    struct tenure_client *client = client_of(path, 300);
    uint64_t cpu_before_ns = cpu_ns();
    uint64_t took_ns = take_expecting(client, TENURE_ERROR_UNAVAILABLE);
    assert_in_range(took_ns, 200 * NS_PER_MS, 300 * NS_PER_MS + SLACK_NS);

    int listener = socket(AF_UNIX, SOCK_STREAM, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof address), 0);
    took_ns = take_expecting(client, TENURE_ERROR_UNAVAILABLE);
    assert_in_range(took_ns, 200 * NS_PER_MS, 300 * NS_PER_MS + SLACK_NS);

    assert_int_equal(listen(listener, 0), 0); /* room for one that is never accepted */
    took_ns = take_expecting(client, TENURE_ERROR_UNKNOWN);
    assert_in_range(took_ns, 200 * NS_PER_MS, 300 * NS_PER_MS + SLACK_NS);
    took_ns = take_expecting(client, TENURE_ERROR_UNAVAILABLE);
    assert_in_range(took_ns, 200 * NS_PER_MS, 300 * NS_PER_MS + SLACK_NS);
    assert_true(!time_bounds_apply() || cpu_ns() - cpu_before_ns < 30 * NS_PER_MS);
    (void)close(listener);
    tenure_client_destroy(client);

    const struct fake_step steps[] = {STEP(SILENCE)};
    struct fake_node *node = fake_node_start_at(path, steps, 1);
    client = client_of(path, 300);
    took_ns = take_expecting(client, TENURE_ERROR_UNKNOWN);
    assert_in_range(took_ns, 300 * NS_PER_MS, 300 * NS_PER_MS + SLACK_NS);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* Where a node has the request, and where there is none. */
UNIT(test_client__a_cancelled_call_ends_as_at_its_deadline)
{
    const struct fake_step steps[] = {STEP(SILENCE)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 60000);
    struct tenure_call cancelled = call;
    cancelled.cancel_fd = eventfd(1, EFD_CLOEXEC);
    struct tenure_reply *reply = nullptr;
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_take(client, &cancelled, &reply, nullptr), TENURE_ERROR_UNKNOWN);
    fake_node_stop(node, false);
    assert_int_equal(tenure_take(client, &cancelled, &reply, nullptr), TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() - began_ns < 10 * NS_PER_S); /* a sixth of one deadline */
    (void)close(cancelled.cancel_fd);
    tenure_client_destroy(client);
}

/* Of a request that is larger than what a socket holds: nobody reads there. */
UNIT(test_client__a_call_is_cancelled_while_it_is_sent)
{
    char folder[128];
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    static char meta[1024];
    struct tenure_item *items = calloc(KEYS_MAX, sizeof *items);
    CHECK(items != nullptr);
    for (size_t i = 0; i < KEYS_MAX / 2; i++) {
        items[i] = (struct tenure_item){.key = "k", .meta = meta, .meta_len = sizeof meta};
    }
    fake_folder_make(folder, sizeof folder);
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%.80s/api.sock", folder);
    int listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(listener, 1), 0);
    struct tenure_client *client = client_of(address.sun_path, 60000);
    struct tenure_call cancelled = call;
    cancelled.cancel_fd = eventfd(1, EFD_CLOEXEC);
    cancelled.items = items;
    cancelled.item_count = KEYS_MAX / 2;
    struct tenure_reply *reply = nullptr;
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_claim(client, &cancelled, &reply, nullptr), TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() - began_ns < 10 * NS_PER_S); /* a sixth of the deadline */
    (void)close(cancelled.cancel_fd);
    (void)close(listener);
    free(items);
    tenure_client_destroy(client);
    fake_folder_remove(folder);
}

static void expect_namespace(const char *given, const char *expected)
{
    const struct tenure_options options = {.ns = given};
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    assert_string_equal(client->ns, expected);
    tenure_client_destroy(client);
}

UNIT(test_client__the_namespace_variable_is_obeyed_unless_a_namespace_is_given)
{
    assert_int_equal(setenv("TENURE_NAMESPACE", "billing", 1), 0);
    expect_namespace(nullptr, "billing");
    expect_namespace("default", "default");
    assert_int_equal(setenv("TENURE_NAMESPACE", "", 1), 0);
    expect_namespace(nullptr, "default");
    assert_int_equal(unsetenv("TENURE_NAMESPACE"), 0);
    expect_namespace(nullptr, "default");
}

UNIT(test_client__what_it_is_made_of_is_checked)
{
    char path[200];
    memset(path, 'x', sizeof path);
    path[0] = '/';
    path[108] = '\0';
    struct tenure_options options = {.socket = path};
    struct tenure_client *client = nullptr;
    struct tenure_failure failure;
    assert_int_equal(tenure_client_create(&options, &client, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "socket");
    path[107] = '\0'; /* X5: 107 bytes fit, 108 do not */
    assert_int_equal(tenure_client_create(&options, &client, &failure), TENURE_ERROR_NONE);
    tenure_client_destroy(client);
    const struct {
        uint64_t deadline_ms;
        enum tenure_error error;
    } rows[] = {{9, TENURE_ERROR_INVALID},
                {10, TENURE_ERROR_NONE},
                {60000, TENURE_ERROR_NONE},
                {60001, TENURE_ERROR_INVALID}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        options = (struct tenure_options){.deadline_ms = rows[i].deadline_ms};
        client = nullptr;
        assert_int_equal(tenure_client_create(&options, &client, &failure), rows[i].error);
        tenure_client_destroy(client);
    }
    client = client_of("/nowhere", 0);
    struct tenure_call short_call = {.deadline_ms = 9};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_status(client, &short_call, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.rule, "must be a whole number of milliseconds in 10..60000");
    struct tenure_call many = {.item_count = 10001};
    assert_int_equal(tenure_renew(client, &many, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.rule, RULE_KEYS);
    tenure_client_destroy(client);
}

/* T5: the node's words reach the caller as they are. */
UNIT(test_client__a_violation_arrives_in_its_words)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.status = STATUS_INVALID,
                   .violation = {.field = "ttl_ms", .value = "9", .rule = RULE_TTL_MS}}}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_failure failure;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_take(client, &call, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "ttl_ms");
    assert_string_equal(failure.value, "9");
    assert_string_equal(failure.rule, RULE_TTL_MS);
    assert_string_equal(failure.message, "ttl_ms " RULE_TTL_MS ", got: 9");
    assert_int_equal(fake_node_seen(node).requests, 1);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* U6: both versions are named. */
UNIT(test_client__incompatible_names_both_versions)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.status = STATUS_INCOMPATIBLE, .detail = TEXT("protocol version 2")}}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_failure failure;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_take(client, &call, &reply, &failure), TENURE_ERROR_INCOMPATIBLE);
    assert_non_null(strstr(failure.message, "protocol version 2"));
    assert_non_null(strstr(failure.message, "this client speaks protocol version 1"));
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

static void *call_many(void *ctx)
{
    struct tenure_client *client = ctx;
    for (int i = 0; i < 50; i++) {
        struct tenure_reply *reply = nullptr;
        if (tenure_take(client, &call, &reply, nullptr) != TENURE_ERROR_NONE) {
            return ctx;
        }
        tenure_reply_free(reply);
    }
    return nullptr;
}

UNIT(test_client__threads_share_a_client)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 20000);
    pthread_t threads[8];
    for (size_t i = 0; i < 8; i++) {
        assert_int_equal(pthread_create(&threads[i], nullptr, call_many, client), 0);
    }
    for (size_t i = 0; i < 8; i++) {
        void *failed = nullptr;
        assert_int_equal(pthread_join(threads[i], &failed), 0);
        assert_null(failed);
    }
    assert_int_equal(fake_node_seen(node).requests, 400);
    assert_in_range(fake_node_seen(node).connections, 1, 8);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* C7, D18: children open their own connections and have names of their own; the parent's connection
 * lives on and is not closed by them. */
UNIT(test_client__a_child_has_its_own_connection_and_owner)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_options options = {.socket = fake_node_path(node), .deadline_ms = 20000};
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    (void)take_expecting(client, TENURE_ERROR_NONE);
    char owner[256];
    (void)snprintf(owner, sizeof owner, "%s", tenure_client_owner(client));
    pid_t children[8];
    for (size_t i = 0; i < 8; i++) {
        children[i] = fork();
        if (children[i] == 0) {
            bool own = strcmp(tenure_client_owner(client), owner) != 0;
            bool done = call_many(client) == nullptr;
            tenure_client_destroy(client);
            _exit(own && done ? 0 : 1);
        }
    }
    for (size_t i = 0; i < 8; i++) {
        int status = 0;
        assert_int_equal(waitpid(children[i], &status, 0), children[i]);
        assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    }
    (void)take_expecting(client, TENURE_ERROR_NONE);
    assert_string_equal(tenure_client_owner(client), owner);
    struct fake_seen seen = fake_node_seen(node);
    assert_int_equal(seen.connections, 9);
    assert_string_equal(seen.owner, owner);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__sigpipe_is_never_raised)
{
    const struct fake_step steps[] = {STEP(ANSWER_CLOSE)};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    (void)signal(SIGPIPE, SIG_DFL);
    for (int i = 0; i < 10; i++) {
        (void)take_expecting(client, TENURE_ERROR_NONE);
        (void)fake_node_seen(node); /* it has closed the connection */
    }
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

static unsigned open_descriptors(void)
{
    unsigned count = 0;
    DIR *folder = opendir("/proc/self/fd");
    assert_non_null(folder);
    while (readdir(folder) != nullptr) {
        count++;
    }
    (void)closedir(folder);
    return count;
}

static size_t bytes_in_use(void)
{
    struct mallinfo2 memory = mallinfo2();
    return memory.uordblks + memory.hblkhd;
}

/* C10: descriptors and memory; threads a client has none. */
UNIT(test_client__clients_leave_nothing_behind)
{
    const struct fake_step steps[] = {STEP(ANSWER)};
    struct fake_node *node = fake_node_start(steps, 1);
    unsigned before = open_descriptors();
    size_t bytes_before = 0;
    for (int i = 0; i < 11000; i++) {
        struct tenure_client *client = client_of(fake_node_path(node), 5000);
        (void)take_expecting(client, TENURE_ERROR_NONE);
        tenure_client_destroy(client);
        bytes_before = i == 1000 ? bytes_in_use() : bytes_before;
    }
    /* The node's end of the last ones may still be open. */
    assert_true(open_descriptors() <= before + 32);
    assert_true(bytes_in_use() <= bytes_before + bytes_before / 20);
    fake_node_stop(node, false);
}

UNIT(test_client__many_keys_have_outcomes_in_order)
{
    enum { COUNT = 10000 };
    struct keyed_outcome *outcomes = calloc(COUNT, sizeof *outcomes);
    struct tenure_item *items = calloc(COUNT, sizeof *items);
    char(*keys)[16] = calloc(COUNT, sizeof *keys);
    assert_true(outcomes != nullptr && items != nullptr && keys != nullptr);
    for (unsigned i = 0; i < COUNT; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "key-%u", i);
        items[i].key = keys[i];
        outcomes[i] = granted[0];
        outcomes[i].outcome.kind = OUTCOME_KIND_RENEWED;
        outcomes[i].outcome.token = i;
    }
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.outcomes = outcomes, .outcome_count = COUNT}}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 20000);
    struct tenure_call many = {.ttl_ms = 1000, .items = items, .item_count = COUNT};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_renew(client, &many, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->outcome_count, COUNT);
    for (unsigned i = 0; i < COUNT; i++) {
        assert_string_equal(reply->outcomes[i].key, keys[i]);
        assert_int_equal(reply->outcomes[i].token, i);
    }
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
    free(outcomes);
    free(items);
    free(keys);
}

UNIT(test_client__administration_asks_what_it_says)
{
    const struct fake_step steps[] = {{.kind = FAKE_STEP_ANSWER}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_reply *reply = nullptr;
    struct tenure_cluster_call cluster = {.node_id = 5};
    assert_int_equal(tenure_cluster_init(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_INIT);
    assert_int_equal(tenure_cluster_transfer(client, &cluster, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_TRANSFER);
    assert_int_equal(tenure_cluster_remove(client, &cluster, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_REMOVE);
    assert_int_equal(tenure_cluster_replace(client, &cluster, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_REPLACE);
    assert_int_equal(tenure_cluster_leave(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_LEAVE);
    assert_int_equal(tenure_cluster_settings(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_SETTINGS);
    assert_int_equal(tenure_cluster_rotate_keys(client, nullptr, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_ROTATE_KEYS);
    assert_int_equal(tenure_cluster_rotate_authority(client, nullptr, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_ROTATE_AUTHORITY);
    cluster = (struct tenure_cluster_call){.uses = 3, .ttl_ms = 60000};
    assert_int_equal(tenure_cluster_invite(client, &cluster, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).op.uses, 3);
    assert_int_equal(fake_node_seen(node).op.ttl_ms, 60000);
    assert_int_equal(tenure_members(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(tenure_purge(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_PURGE);
    assert_string_equal(fake_node_seen(node).owner, "");
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

UNIT(test_client__settings_are_known_by_name)
{
    const struct fake_step steps[] = {{.kind = FAKE_STEP_ANSWER}};
    struct fake_node *node = fake_node_start(steps, 1);
    struct tenure_client *client = client_of(fake_node_path(node), 0);
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    struct tenure_setting settings[] = {{"voters_wanted", 5}, {"leases_max", 9}};
    struct tenure_cluster_call change = {.settings = settings, .setting_count = 2};
    assert_int_equal(tenure_cluster_set(client, &change, &reply, &failure), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(fake_node_seen(node).method, PROTO_METHOD_CLUSTER_SET);
    assert_int_equal(fake_node_seen(node).op.settings.voters_wanted, 5);
    assert_int_equal(fake_node_seen(node).op.settings.leases_max, 9);

    settings[1].name = "voters_wanted";
    assert_int_equal(tenure_cluster_set(client, &change, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.rule, "must be named once");
    settings[1].name = "colour";
    assert_int_equal(tenure_cluster_set(client, &change, &reply, &failure), TENURE_ERROR_INVALID);
    assert_string_equal(failure.value, "colour");
    settings[1].name = nullptr;
    assert_int_equal(tenure_cluster_set(client, &change, &reply, &failure), TENURE_ERROR_INVALID);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}
