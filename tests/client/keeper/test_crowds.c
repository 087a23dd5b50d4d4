/* No number of callers starves a renewal. The first argument names the node's program. */
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define WAITERS         80u
#define FILES_MAX       64u
#define CONNECTIONS_MAX "16"

static const struct tenure_item kept = {.key = "kept"};
static const struct tenure_item marked = {.key = "marked"};

/* Threads of another owner that wait for both keys through the holder's client. */
struct crowd {
    struct tenure_client *client;
    int cancel_fd;
    atomic_uint started;
    atomic_uint granted;
    pthread_t threads[WAITERS];
};

static void *wait_for_key(void *ctx)
{
    struct crowd *crowd = ctx;
    const struct tenure_call call = {.owner = "waiter",
                                     .ttl_ms = WAIT_MS,
                                     .wait_ms = WAIT_MS,
                                     .deadline_ms = WAIT_MS,
                                     .cancel_fd = crowd->cancel_fd,
                                     .items = crowd->started++ % 2 == 0 ? &kept : &marked,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (tenure_claim(crowd->client, &call, &reply, nullptr) == TENURE_ERROR_NONE) {
        crowd->granted += reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED ? 1 : 0;
        tenure_reply_free(reply);
    }
    return nullptr;
}

/* A lease and a marker outlast their TTL among the waiters, and both can then be released. */
static void hold_among_waiters(struct fixture *fixture, rlim_t files_max)
{
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_call mark = {.ttl_ms = TTL_MS, .items = &marked, .item_count = 1};
    const struct tenure_call release = {.items = &kept, .item_count = 1};
    (void)claim(fixture, kept.key);
    assert_int_equal(tenure_teardown_begin(fixture->client, &mark, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_non_null(teardown);
    tenure_reply_free(reply);
    reply = nullptr;

    struct crowd crowd = {.client = fixture->client, .cancel_fd = eventfd(0, EFD_CLOEXEC)};
    struct rlimit before;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){files_max, before.rlim_max}), 0);
    for (unsigned i = 0; i < WAITERS; i++) {
        assert_int_equal(pthread_create(&crowd.threads[i], nullptr, wait_for_key, &crowd), 0);
    }
    sleep_ms(2 * TTL_MS);
    bool has_lease = holds(fixture, kept.key);
    bool has_marker = tenure_teardown_holds(teardown);
    unsigned granted = crowd.granted;
    enum tenure_error released = tenure_keeper_release(fixture->keeper, &release, &reply, nullptr);
    enum tenure_error ended = tenure_teardown_end(teardown, 0, nullptr);

    assert_int_equal(eventfd_write(crowd.cancel_fd, 1), 0);
    for (unsigned i = 0; i < WAITERS; i++) {
        assert_int_equal(pthread_join(crowd.threads[i], nullptr), 0);
    }
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    (void)close(crowd.cancel_fd);
    tenure_reply_free(reply);
    if (!has_lease || !has_marker || granted > 0) {
        fail_msg("lease %d, marker %d, waiters granted %u", has_lease, has_marker, granted);
    }
    assert_int_equal(released, TENURE_ERROR_NONE);
    assert_int_equal(ended, TENURE_ERROR_NONE);
}

UNIT_WITH(test_crowds__holders_renew_when_waiters_take_every_descriptor,
          gateway_set_up, gateway_tear_down)
{
    hold_among_waiters(*state, FILES_MAX);
}

UNIT_WITH(test_crowds__holders_renew_at_the_connection_limit_of_the_node,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    assert_int_equal(kill(fixture->node, SIGTERM), 0);
    assert_int_equal(waitpid(fixture->node, nullptr, 0), fixture->node);
    fixture->connections_max = CONNECTIONS_MAX;
    gateway_start_node(fixture);
    struct tenure_reply *reply = nullptr;
    const struct tenure_call patient = {.deadline_ms = WAIT_MS};
    assert_int_equal(tenure_count(fixture->client, &patient, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    hold_among_waiters(fixture, FILES_MAX + WAITERS);
}
