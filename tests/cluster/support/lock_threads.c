/* Threads that share one client, and take one lock again and again until standard input ends.
 *
 *     lock_threads ADDRESS          a socket or a URL
 *     lock_threads --data DIR ...   the arguments of tenured, for an embedded node
 *
 * Each line of input is answered with the number of holds so far. The program aborts if two threads
 * are inside, a token does not grow, or a lock is lost or cannot be acquired. */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

#include "client/tenure.h"
#include "node/tenure_node.h"

#define THREADS 64u
#define TTL_MS  10000u
/* One in this many holds lasts for several round trips, so that an intruder would meet it. */
#define LONG_HOLD_EVERY 64u
#define LONG_HOLD_MS    10

struct contest {
    struct tenure_client *client;
    int cancel_fd;
    atomic_uint inside;
    atomic_uint holds;
    uint64_t last_token; /* only the lock guards it, which the thread sanitizer checks */
};

static void require(bool condition, const char *problem)
{
    if (!condition) {
        (void)fprintf(stderr, "lock_threads: %s\n", problem);
        abort();
    }
}

static void work(struct contest *contest, const struct tenure_lock *lock)
{
    /* Relaxed, so that these counters hide no missing order from the thread sanitizer. */
    require(atomic_fetch_add_explicit(&contest->inside, 1, memory_order_relaxed) == 0,
            "two threads are inside");
    require(tenure_lock_token(lock) > contest->last_token, "the token has not grown");
    contest->last_token = tenure_lock_token(lock);
    if (atomic_fetch_add_explicit(&contest->holds, 1, memory_order_relaxed) % LONG_HOLD_EVERY ==
        0) {
        (void)poll(nullptr, 0, LONG_HOLD_MS);
    }
    require(tenure_lock_holds(lock), "the lock is lost");
    atomic_fetch_sub_explicit(&contest->inside, 1, memory_order_relaxed);
}

static void *contend(void *ctx)
{
    struct contest *contest = ctx;
    const struct tenure_lock_options options = {.ttl_ms = TTL_MS, .cancel_fd = contest->cancel_fd};
    struct tenure_lock *lock = nullptr;
    struct tenure_failure failure;
    while (tenure_lock_acquire(contest->client, "report", &options, &lock, &failure) ==
           TENURE_ERROR_NONE) {
        work(contest, lock);
        (void)tenure_lock_release(lock, &failure); /* a failover may leave it unconfirmed */
        require(strcmp(failure.status, "LOST") != 0, failure.message);
    }
    require(strcmp(failure.status, "CANCELLED") == 0, failure.message);
    return nullptr;
}

int main(int argc, char **argv)
{
    require(argc >= 2, "no arguments");
    struct contest contest = {.cancel_fd = eventfd(0, EFD_CLOEXEC)};
    struct tenure_node *node = nullptr;
    struct tenure_failure failure = {0};
    if (argc > 2) {
        const struct tenure_node_options options = {.arguments = (const char *const *)argv + 1};
        node = tenure_node_start(&options, &failure);
        contest.client = node != nullptr ? tenure_node_client(node, nullptr, &failure) : nullptr;
    } else {
        (void)tenure_client_create(&(struct tenure_options){.socket = argv[1]}, &contest.client,
                                   &failure);
    }
    require(contest.client != nullptr, failure.message);

    pthread_t threads[THREADS];
    for (unsigned i = 0; i < THREADS; i++) {
        require(pthread_create(&threads[i], nullptr, contend, &contest) == 0, "no thread");
    }
    while (getchar() != EOF) {
        (void)printf("%u\n", atomic_load(&contest.holds));
        (void)fflush(stdout);
    }
    require(eventfd_write(contest.cancel_fd, 1) == 0, "cannot cancel");
    for (unsigned i = 0; i < THREADS; i++) {
        require(pthread_join(threads[i], nullptr) == 0, "cannot join a thread");
    }
    tenure_client_destroy(contest.client);
    require(node == nullptr || tenure_node_stop(node), "the node does not stop");
    return 0;
}
