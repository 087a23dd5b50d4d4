/* The lock against a real node: who gets in, in which order, and how a wait or a lock ends. */
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/lines.h"
#include "client/tenure_admin.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define LOCK_TEST(name) UNIT_WITH(name, gateway_set_up, gateway_tear_down)
#define OPTIONS(...)    ((struct tenure_lock_options){__VA_ARGS__})

#define KEY           "report"
#define FILES_MAX     100u
#define CROWD         200u /* more than FILES_MAX */
#define LOCKS_AT_ONCE 300u

/* A thread that acquires the lock and releases it at once. */
struct waiter {
    struct tenure_client *client;
    struct tenure_lock_options options;
    pthread_t thread;
    uint64_t token;
    struct tenure_failure failure;
};

static struct tenure_lock *lock_key(struct tenure_client *client, const char *key,
                                    struct tenure_lock_options options)
{
    struct tenure_lock *lock = nullptr;
    struct tenure_failure failure;
    if (tenure_lock_acquire(client, key, &options, &lock, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
    assert_true(tenure_lock_holds(lock));
    return lock;
}

static void unlock(struct tenure_lock *lock)
{
    struct tenure_failure failure;
    if (tenure_lock_release(lock, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
}

static void unlock_lost(struct tenure_lock *lock, const char *reason)
{
    struct tenure_failure failure;
    assert_int_equal(tenure_lock_release(lock, &failure), TENURE_ERROR_UNKNOWN);
    assert_string_equal(failure.status, "LOST");
    assert_non_null(strstr(failure.message, reason));
}

static struct tenure_failure fail_to_lock(struct tenure_client *client, const char *key,
                                          struct tenure_lock_options options, const char *status)
{
    struct tenure_failure failure;
    struct tenure_lock *lock = (void *)&failure;
    assert_int_not_equal(tenure_lock_acquire(client, key, &options, &lock, &failure),
                         TENURE_ERROR_NONE);
    assert_null(lock);
    assert_string_equal(failure.status, status);
    return failure;
}

static void expect_busy(struct tenure_client *client, struct tenure_lock_options options)
{
    options.no_wait = true;
    assert_int_equal(fail_to_lock(client, KEY, options, "REFUSED").error, TENURE_ERROR_UNAVAILABLE);
}

static struct tenure_description *describe(struct fixture *fixture)
{
    const struct tenure_call call = {.items = &(struct tenure_item){.key = KEY}, .item_count = 1};
    struct tenure_description *description = nullptr;
    assert_int_equal(tenure_describe(fixture->other, &call, &description, nullptr),
                     TENURE_ERROR_NONE);
    return description;
}

static uint64_t count_tickets(struct fixture *fixture)
{
    struct tenure_description *description = describe(fixture);
    uint64_t count = description->waiting;
    tenure_reply_free(&description->reply);
    return count;
}

static void await_tickets(struct fixture *fixture, uint64_t count)
{
    for (unsigned ms = 0; count_tickets(fixture) != count; ms += 5) {
        assert_true(ms < WAIT_MS);
        sleep_ms(5);
    }
}

static void await_loss(const struct tenure_lock *lock)
{
    for (unsigned ms = 0; tenure_lock_holds(lock); ms += 5) {
        assert_true(ms < WAIT_MS);
        sleep_ms(5);
    }
}

static void purge(struct fixture *fixture)
{
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_purge(fixture->other, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
}

static void *run_waiter(void *ctx)
{
    struct waiter *waiter = ctx;
    struct tenure_lock *lock = nullptr;
    if (tenure_lock_acquire(waiter->client, KEY, &waiter->options, &lock, &waiter->failure) ==
        TENURE_ERROR_NONE) {
        waiter->token = tenure_lock_token(lock);
        (void)tenure_lock_release(lock, &waiter->failure);
    }
    return nullptr;
}

static void start_waiter(struct waiter *waiter, struct tenure_client *client,
                         struct tenure_lock_options options)
{
    *waiter = (struct waiter){.client = client, .options = options};
    assert_int_equal(pthread_create(&waiter->thread, nullptr, run_waiter, waiter), 0);
}

/* Waits for the thread, which must end with this status, or with "" for success. */
static void join_waiter(struct waiter *waiter, const char *status)
{
    assert_int_equal(pthread_join(waiter->thread, nullptr), 0);
    assert_string_equal(waiter->failure.status, status);
}

LOCK_TEST(test_lock__excludes_its_own_client_and_a_namesake)
{
    struct fixture *fixture = *state;
    struct tenure_client *namesake = gateway_connect(fixture, tenure_client_owner(fixture->client));
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS());
    uint64_t token = tenure_lock_token(lock);
    expect_busy(namesake, OPTIONS());
    expect_busy(fixture->client, OPTIONS());
    const struct tenure_failure failure =
        fail_to_lock(fixture->client, KEY, OPTIONS(.wait_ms = 300), "REFUSED");
    assert_non_null(strstr(failure.message, "\"report\" is held by gateway-a:"));
    assert_int_equal(count_tickets(fixture), 0);
    assert_true(tenure_lock_holds(lock));
    unlock(lock);
    lock = lock_key(namesake, KEY, OPTIONS(.no_wait = true));
    assert_true(tenure_lock_token(lock) > token);
    unlock(lock);
    tenure_client_destroy(namesake);
}

LOCK_TEST(test_lock__a_semaphore_admits_its_limit_and_readers_only_each_other)
{
    struct fixture *fixture = *state;
    const struct tenure_lock_options kinds[] = {{.limit = 2}, {.shared = true}};
    for (size_t i = 0; i < 2; i++) {
        struct tenure_lock *first = lock_key(fixture->client, KEY, kinds[i]);
        struct tenure_lock *second = lock_key(fixture->client, KEY, kinds[i]);
        expect_busy(fixture->client, OPTIONS(.limit = 2));
        unlock(first);
        expect_busy(fixture->client, OPTIONS());
        unlock(second);
        struct tenure_lock *writer = lock_key(fixture->client, KEY, OPTIONS(.no_wait = true));
        expect_busy(fixture->client, kinds[i]);
        unlock(writer);
    }
}

/* The first lock has the default TTL, so the renewer sleeps too long unless the others wake it. */
LOCK_TEST(test_lock__all_are_renewed_beyond_their_ttl)
{
    struct fixture *fixture = *state;
    struct tenure_lock *locks[LOCKS_AT_ONCE];
    for (size_t i = 0; i < LOCKS_AT_ONCE; i++) {
        locks[i] = lock_key(fixture->client, KEY,
                            OPTIONS(.ttl_ms = i > 0 ? 2 * TTL_MS : 0, .shared = true));
    }
    sleep_ms(3 * TTL_MS);
    for (size_t i = 0; i < LOCKS_AT_ONCE; i++) {
        unlock(locks[i]);
    }
}

LOCK_TEST(test_lock__waiters_of_two_clients_enter_in_order_of_arrival)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS());
    struct waiter waiters[LINE_FRONT_MAX];
    for (size_t i = 0; i < LINE_FRONT_MAX; i++) {
        start_waiter(&waiters[i], i % 3 == 0 ? fixture->other : fixture->client, OPTIONS());
        await_tickets(fixture, i + 1);
    }
    unlock(lock);
    lock = lock_key(fixture->client, KEY, OPTIONS());
    for (size_t i = 0; i < LINE_FRONT_MAX; i++) {
        join_waiter(&waiters[i], "");
        assert_in_range(waiters[i].token, i > 0 ? waiters[i - 1].token : 1,
                        tenure_lock_token(lock));
    }
    unlock(lock);
}

LOCK_TEST(test_lock__a_crowd_needs_few_descriptors_and_tickets)
{
    struct fixture *fixture = *state;
    struct rlimit before;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){FILES_MAX, before.rlim_max}), 0);
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS());
    struct waiter *waiters = calloc(CROWD, sizeof *waiters);
    for (size_t i = 0; i < CROWD; i++) {
        start_waiter(&waiters[i], fixture->client, OPTIONS(.limit = i % 2 * 3, .wait_ms = WAIT_MS));
    }
    sleep_ms(500);
    await_tickets(fixture, LINE_FRONT_MAX);
    unlock(lock);
    for (size_t i = 0; i < CROWD; i++) {
        join_waiter(&waiters[i], "");
    }
    free(waiters);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
}

LOCK_TEST(test_lock__a_wait_ends_at_the_front_and_behind_it)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS());
    int cancel_fd = eventfd(0, EFD_CLOEXEC);
    struct waiter waiters[LINE_FRONT_MAX + 4];
    for (size_t i = 0; i < LINE_FRONT_MAX + 4; i++) {
        start_waiter(&waiters[i], fixture->client, OPTIONS(.cancel_fd = cancel_fd));
    }
    await_tickets(fixture, LINE_FRONT_MAX);
    (void)fail_to_lock(fixture->client, KEY, OPTIONS(.wait_ms = 300), "REFUSED");
    assert_int_equal(eventfd_write(cancel_fd, 1), 0);
    for (size_t i = 0; i < LINE_FRONT_MAX + 4; i++) {
        join_waiter(&waiters[i], "CANCELLED");
    }
    await_tickets(fixture, 0);
    unlock(lock);
    (void)fail_to_lock(fixture->client, KEY, OPTIONS(.cancel_fd = cancel_fd), "CANCELLED");
    unlock(lock_key(fixture->client, KEY, OPTIONS(.no_wait = true)));
    (void)close(cancel_fd);
}

static enum tenure_outcome_kind acquire_plainly(struct fixture *fixture, const char *owner,
                                                uint64_t wait_ms)
{
    const struct tenure_permit_call ask = {.call = {.owner = owner,
                                                    .ttl_ms = 10 * WAIT_MS,
                                                    .wait_ms = wait_ms,
                                                    .items = &(struct tenure_item){.key = KEY},
                                                    .item_count = 1}};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_acquire(fixture->client, &ask, &reply, nullptr), TENURE_ERROR_NONE);
    enum tenure_outcome_kind kind = reply->outcomes[0].kind;
    tenure_reply_free(reply);
    return kind;
}

LOCK_TEST(test_lock__a_plain_acquire_passes_a_full_line_only_if_its_owner_has_the_key)
{
    struct fixture *fixture = *state;
    assert_int_equal(acquire_plainly(fixture, "holder", 0), TENURE_OUTCOME_GRANTED);
    struct waiter waiters[LINE_FRONT_MAX];
    for (size_t i = 0; i < LINE_FRONT_MAX; i++) {
        start_waiter(&waiters[i], fixture->client, OPTIONS());
    }
    await_tickets(fixture, LINE_FRONT_MAX);
    assert_int_equal(acquire_plainly(fixture, "holder", TENURE_WAIT_FOREVER),
                     TENURE_OUTCOME_GRANTED);
    assert_int_equal(acquire_plainly(fixture, "rival", 300), TENURE_OUTCOME_HELD);
    purge(fixture);
    for (size_t i = 0; i < LINE_FRONT_MAX; i++) {
        join_waiter(&waiters[i], "");
    }
}

LOCK_TEST(test_lock__a_purged_lock_stays_lost_and_cannot_release_its_successor)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lost = lock_key(fixture->client, KEY, OPTIONS(.ttl_ms = TTL_MS));
    purge(fixture);
    await_loss(lost);
    struct tenure_lock *next = lock_key(fixture->client, KEY, OPTIONS(.no_wait = true));
    assert_false(tenure_lock_holds(lost));
    unlock_lost(lost, "the cluster has ended");
    expect_busy(fixture->client, OPTIONS());
    unlock(next);
}

LOCK_TEST(test_lock__the_release_reports_a_take_that_no_renewal_has_seen)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS(.ttl_ms = 10 * WAIT_MS));
    take_away(fixture, KEY);
    unlock_lost(lock, "the cluster has ended");
}

/* The cluster's clock stands still in the pause, so the lease outlasts the lock. */
LOCK_TEST(test_lock__a_loss_is_final_although_the_lease_has_survived)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS(.ttl_ms = TTL_MS));
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    await_loss(lock);
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
    struct tenure_lock *next = lock_key(fixture->client, KEY, OPTIONS(.wait_ms = WAIT_MS));
    assert_false(tenure_lock_holds(lock));
    unlock_lost(lock, "no renewal succeeded in time");
    unlock(next);
}

LOCK_TEST(test_lock__only_a_client_that_never_reached_a_node_gives_up_a_wait_for_ever)
{
    struct fixture *fixture = *state;
    const struct tenure_options options = {.socket = fixture->socket, .deadline_ms = TTL_MS};
    struct tenure_client *old = nullptr;
    struct tenure_client *new = nullptr;
    assert_int_equal(tenure_client_create(&options, &old, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_client_create(&options, &new, nullptr), TENURE_ERROR_NONE);
    unlock(lock_key(old, KEY, OPTIONS()));
    assert_int_equal(kill(fixture->node, SIGTERM), 0);
    assert_int_equal(waitpid(fixture->node, nullptr, 0), fixture->node);

    struct waiter waiter;
    start_waiter(&waiter, old, OPTIONS());
    const struct tenure_lock_options waits[] = {{0}, {.wait_ms = 300}, {.no_wait = true}};
    for (size_t i = 0; i < 3; i++) {
        const struct tenure_failure failure = fail_to_lock(new, KEY, waits[i], "NOT_CONNECTED");
        assert_non_null(strstr(failure.message, fixture->socket));
    }
    gateway_start_node(fixture);
    assert_int_equal(pthread_join(waiter.thread, nullptr), 0);
    assert_int_not_equal(waiter.token, 0);
    tenure_client_destroy(old);
    tenure_client_destroy(new);
}

LOCK_TEST(test_lock__a_wait_for_ever_fails_whatever_keeps_a_new_client_from_its_node)
{
    struct fixture *fixture = *state;
    const struct tenure_options options = {.socket = fixture->socket, .deadline_ms = TTL_MS};
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    int hang_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
    const struct itimerspec hang = {.it_value.tv_sec = WAIT_MS / 1000};
    assert_int_equal(timerfd_settime(hang_fd, 0, &hang, nullptr), 0);
    int cancel_fd = eventfd(1, EFD_CLOEXEC); /* this call only starts the client's renewer */
    (void)fail_to_lock(client, KEY, OPTIONS(.cancel_fd = cancel_fd), "CANCELLED");

    struct rlimit before;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, before.rlim_max}), 0);
    struct waiter waiter = {.client = client, .options = {.cancel_fd = hang_fd}};
    (void)run_waiter(&waiter);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    assert_string_equal(waiter.failure.status, "NO_MEMORY");
    tenure_client_destroy(client);
    (void)close(cancel_fd);
    (void)close(hang_fd);
}

LOCK_TEST(test_lock__outlives_its_client_as_a_lost_lock_that_keeps_its_key)
{
    struct fixture *fixture = *state;
    struct tenure_client *client = gateway_connect(fixture, nullptr);
    struct tenure_lock *lock = lock_key(client, KEY, OPTIONS());
    tenure_client_destroy(client);
    assert_false(tenure_lock_holds(lock));
    expect_busy(fixture->other, OPTIONS());
    unlock_lost(lock, "its client was destroyed");
    unlock(lock_key(fixture->other, KEY, OPTIONS(.no_wait = true)));
}

#ifndef __SANITIZE_THREAD__ /* which lets no child of a process with threads start one */
/* Returns 0 if a forked child has no share in its parent's lock, and can hold one of its own. */
static int run_child(struct tenure_client *client, struct tenure_lock *inherited)
{
    struct tenure_lock *lock = nullptr;
    const struct tenure_lock_options options = {.ttl_ms = TTL_MS, .no_wait = true};
    if (tenure_lock_holds(inherited) || tenure_lock_release(inherited, nullptr) ||
        !tenure_lock_acquire(client, KEY, &options, &lock, nullptr) ||
        tenure_lock_acquire(client, "child", &options, &lock, nullptr)) {
        return 1;
    }
    sleep_ms(2 * TTL_MS);
    enum tenure_error error = tenure_lock_release(lock, nullptr);
    tenure_client_destroy(client);
    return error == TENURE_ERROR_NONE ? 0 : 2;
}

LOCK_TEST(test_lock__a_forked_child_inherits_none)
{
    struct fixture *fixture = *state;
    struct tenure_lock *lock = lock_key(fixture->client, KEY, OPTIONS(.ttl_ms = TTL_MS));
    pid_t child = fork();
    if (child == 0) {
        tenure_client_destroy(fixture->other);
        _exit(run_child(fixture->client, lock));
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    unlock(lock);
}
#endif

LOCK_TEST(test_lock__bad_arguments_are_named)
{
    struct fixture *fixture = *state;
    const struct {
        const char *key;
        struct tenure_lock_options options;
        const char *field;
    } rows[] = {
        {nullptr, {0}, "key"},
        {"", {0}, "key"},
        {"a\nb", {0}, "key"},
        {KEY, {.ttl_ms = 9}, "ttl_ms"},
        {KEY, {.ttl_ms = 86400001}, "ttl_ms"},
        {KEY, {.limit = UINT64_C(1) << 32}, "limit"},
        {KEY, {.limit = 2, .shared = true}, "limit"},
        {KEY, {.wait_ms = 1, .no_wait = true}, "wait_ms"},
        {KEY, {.cancel_fd = INT_MAX}, "cancel_fd"},
        {KEY, {.reserved[7] = 1}, "reserved"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const struct tenure_failure failure =
            fail_to_lock(fixture->client, rows[i].key, rows[i].options, "INVALID");
        assert_string_equal(failure.field, rows[i].field);
    }
    assert_false(tenure_lock_holds(nullptr));
    assert_int_equal(tenure_lock_token(nullptr), 0);
    unlock(nullptr);
}

LOCK_TEST(test_lock__an_owner_name_is_refused_at_once_or_never)
{
    char owner[202] = {0};
    memset(owner, 'x', 200);
    struct tenure_client *client = gateway_connect(*state, owner);
    unlock(lock_key(client, KEY, OPTIONS()));
    tenure_client_destroy(client);
    owner[200] = 'x';
    client = gateway_connect(*state, owner);
    const struct tenure_failure failure = fail_to_lock(client, KEY, OPTIONS(), "INVALID");
    assert_string_equal(failure.field, "owner");
    assert_non_null(strstr(failure.rule, "200 bytes"));
    tenure_client_destroy(client);
}
