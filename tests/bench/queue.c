/* Callers that compete for one lock: each acquires it and releases it at once, again and again.
 *
 *     bench_queue fair|plain WAITERS SECONDS SOCKET,...
 *
 * A waiter is a thread with a client of its own; they are spread over the sockets. `fair` waits
 * with acquire, `plain` with claim. The clock starts, with an empty line of output, once the queue
 * has turned over. Then one line of JSON gives the handovers, how long a caller waited for one, and
 * the fewest grants that a caller got as a share of the mean. */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "tests/bench/histogram.h"

#define WAITERS_MAX 10000u
#define SOCKETS_MAX 16u
#define TTL_MS      30000u
#define STACK_LEN   (256u * 1024u)

struct waiter {
    struct tenure_client *client;
    uint64_t grants;
};

static struct {
    char key[32];
    bool is_fair;
    atomic_uint inside;
    atomic_uint turns;     /* grants since the start, measured or not */
    pthread_mutex_t mutex; /* protects the rest, and the waiters' grants */
    bool is_measuring;
    struct histogram waits;
    uint64_t errors;
    uint64_t overlaps;
} bench = {.mutex = PTHREAD_MUTEX_INITIALIZER};

/* Returns true if the call got this outcome. Frees its reply. */
static bool ends_in(enum tenure_error error, struct tenure_reply *const *reply,
                    enum tenure_outcome_kind kind)
{
    if (error != TENURE_ERROR_NONE) {
        pthread_mutex_lock(&bench.mutex);
        bench.errors++;
        pthread_mutex_unlock(&bench.mutex);
        return false;
    }
    bool is_so = (*reply)->outcomes[0].kind == kind;
    tenure_reply_free(*reply);
    return is_so;
}

static void *compete(void *ctx)
{
    struct waiter *waiter = ctx;
    const struct tenure_item item = {.key = bench.key};
    const struct tenure_call release = {.items = &item, .item_count = 1};
    const struct tenure_permit_call ask = {.call = {.ttl_ms = TTL_MS,
                                                    .wait_ms = 50000,
                                                    .deadline_ms = 55000,
                                                    .items = &item,
                                                    .item_count = 1}};
    for (;;) {
        struct tenure_reply *reply = nullptr;
        uint64_t asked_ns = tenure_now_ns();
        enum tenure_error error = bench.is_fair
                                      ? tenure_acquire(waiter->client, &ask, &reply, nullptr)
                                      : tenure_claim(waiter->client, &ask.call, &reply, nullptr);
        if (!ends_in(error, &reply, TENURE_OUTCOME_GRANTED)) {
            continue;
        }
        bool overlaps = bench.inside++ != 0;
        bench.turns++;
        pthread_mutex_lock(&bench.mutex);
        if (bench.is_measuring) {
            histogram_add(&bench.waits, tenure_now_ns() - asked_ns);
            waiter->grants++;
        }
        bench.overlaps += overlaps ? 1 : 0;
        pthread_mutex_unlock(&bench.mutex);
        bench.inside--;
        (void)ends_in(tenure_release(waiter->client, &release, &reply, nullptr), &reply,
                      TENURE_OUTCOME_RELEASED);
    }
    return nullptr;
}

static void start_waiters(struct waiter *waiters, size_t count, char *socket_list)
{
    const char *sockets[SOCKETS_MAX];
    size_t socket_count = 0;
    while (socket_list != nullptr && socket_count < SOCKETS_MAX) {
        sockets[socket_count++] = strsep(&socket_list, ",");
    }
    pthread_attr_t small;
    CHECK(socket_count > 0 && pthread_attr_init(&small) == 0 &&
          pthread_attr_setstacksize(&small, STACK_LEN) == 0);
    for (size_t i = 0; i < count; i++) {
        const struct tenure_options options = {.socket = sockets[i % socket_count], .ns = "bench"};
        pthread_t thread;
        CHECK(tenure_client_create(&options, &waiters[i].client, nullptr) == TENURE_ERROR_NONE);
        CHECK(pthread_create(&thread, &small, compete, &waiters[i]) == 0);
    }
}

int main(int argc, char **argv)
{
    static struct waiter waiters[WAITERS_MAX];
    size_t count = argc == 5 ? strtoul(argv[2], nullptr, 10) : 0;
    if (count < 1 || count > WAITERS_MAX) {
        fputs("usage: bench_queue fair|plain WAITERS SECONDS SOCKET,...\n", stderr);
        return 2;
    }
    bench.is_fair = strcmp(argv[1], "fair") == 0;
    (void)snprintf(bench.key, sizeof bench.key, "lock-%d", getpid());
    start_waiters(waiters, count, argv[4]);
    for (unsigned warm = bench.turns + (unsigned)count, i = 0; bench.turns < warm; i++) {
        CHECK(i < 3000); /* nobody gets the lock */
        (void)poll(nullptr, 0, 10);
    }
    puts("");
    (void)fflush(stdout);
    pthread_mutex_lock(&bench.mutex);
    bench.is_measuring = true;
    pthread_mutex_unlock(&bench.mutex);
    uint64_t began_ns = tenure_now_ns();
    (void)poll(nullptr, 0, (int)strtoul(argv[3], nullptr, 10) * 1000);
    pthread_mutex_lock(&bench.mutex);
    double seconds = (double)(tenure_now_ns() - began_ns) / 1e9;
    uint64_t ops = 0;
    uint64_t fewest = UINT64_MAX;
    for (size_t i = 0; i < count; i++) {
        ops += waiters[i].grants;
        fewest = min_u64(fewest, waiters[i].grants);
    }
    CHECK(ops > 0);
    printf("{\"ops\": %ju, \"per_s\": %.1f, \"p50_ms\": %.3f, \"p99_ms\": %.3f, "
           "\"least_share\": %.3f, \"errors\": %ju, \"unexpected\": %ju}\n",
           (uintmax_t)ops, (double)ops / seconds, (double)histogram_at(&bench.waits, 500) / 1e6,
           (double)histogram_at(&bench.waits, 990) / 1e6, (double)(fewest * count) / (double)ops,
           (uintmax_t)bench.errors, (uintmax_t)bench.overlaps);
    (void)fflush(stdout);
    _exit(0); /* the nodes withdraw the tickets when the connections close */
}
