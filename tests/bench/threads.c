/* Threads that take keys through one client of the C library.
 *
 *     bench_threads THREADS SECONDS ADDRESS
 *     bench_threads THREADS SECONDS OPTION...
 *
 * ADDRESS is a socket or a URL. The options are those of tenured, for a node that has a cluster and
 * runs inside this process. Each thread has its own keys and takes all of them once before the
 * clock starts. The output is that of bench_load. */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "node/tenure_node.h"
#include "tests/bench/histogram.h"

#define THREADS_MAX 1000u
#define KEYS_COUNT  10000u
#define TTL_MS      120000u
#define READY_MS    30000u

struct load {
    struct tenure_client *client;
    unsigned keys_each;
    pthread_barrier_t warm;
    atomic_bool is_over;
    atomic_uint errors;
};

struct caller {
    struct load *load;
    unsigned idx;
    pthread_t thread;
    struct histogram times;
};

static void take(struct caller *caller, unsigned number)
{
    struct load *load = caller->load;
    char key[48];
    (void)snprintf(key, sizeof key, "sbx-%04x%032x", caller->idx, number % load->keys_each);
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (tenure_take(load->client, &call, &reply, nullptr) != TENURE_ERROR_NONE ||
        reply->outcomes[0].kind != TENURE_OUTCOME_GRANTED) {
        load->errors++;
    }
    tenure_reply_free(reply);
}

static void *run_caller(void *ctx)
{
    struct caller *caller = ctx;
    for (unsigned i = 0; i < caller->load->keys_each; i++) {
        take(caller, i);
    }
    (void)pthread_barrier_wait(&caller->load->warm);
    for (unsigned i = 0; !caller->load->is_over; i++) {
        uint64_t began_ns = tenure_now_ns();
        take(caller, i);
        histogram_add(&caller->times, tenure_now_ns() - began_ns);
    }
    return nullptr;
}

static void measure(struct load *load, unsigned count, int seconds)
{
    struct caller *callers = calloc(count, sizeof *callers);
    CHECK(callers != nullptr && pthread_barrier_init(&load->warm, nullptr, count + 1) == 0);
    for (unsigned i = 0; i < count; i++) {
        callers[i].load = load;
        callers[i].idx = i;
        CHECK(pthread_create(&callers[i].thread, nullptr, run_caller, &callers[i]) == 0);
    }
    (void)pthread_barrier_wait(&load->warm);
    uint64_t began_ns = tenure_now_ns();
    (void)puts("");
    (void)fflush(stdout);
    (void)poll(nullptr, 0, seconds * 1000);
    load->is_over = true;
    struct histogram all = {0};
    for (unsigned i = 0; i < count; i++) {
        CHECK(pthread_join(callers[i].thread, nullptr) == 0);
        all.count += callers[i].times.count;
        for (unsigned bucket = 0; bucket < HISTOGRAM_BUCKETS; bucket++) {
            all.buckets[bucket] += callers[i].times.buckets[bucket];
        }
    }
    (void)printf("{\"ops\": %ju, \"per_s\": %.1f, \"p50_ms\": %.3f, \"p99_ms\": %.3f, "
                 "\"errors\": %u}\n",
                 (uintmax_t)all.count,
                 (double)all.count * 1e9 / (double)(tenure_now_ns() - began_ns),
                 (double)histogram_at(&all, 500) / 1e6, (double)histogram_at(&all, 990) / 1e6,
                 (unsigned)load->errors);
    (void)fflush(stdout);
    free(callers);
}

/* Returns a node that is ready. */
static struct tenure_node *start_node(char **arguments)
{
    const struct tenure_node_options options = {.arguments = (const char *const *)arguments};
    struct tenure_failure failure;
    struct tenure_node *node = tenure_node_start(&options, &failure);
    if (node == nullptr) {
        (void)fprintf(stderr, "bench_threads: %s\n", failure.message);
    }
    CHECK(node != nullptr && tenure_node_ready(node, READY_MS));
    return node;
}

int main(int argc, char **argv)
{
    unsigned long count = argc > 3 ? strtoul(argv[1], nullptr, 10) : 0;
    if (count < 1 || count > THREADS_MAX) {
        (void)fputs("usage: bench_threads THREADS SECONDS ADDRESS|OPTION...\n", stderr);
        return 2;
    }
    struct load load = {.keys_each = KEYS_COUNT / (unsigned)count};
    struct tenure_options options = {.ns = "bench"};
    struct tenure_node *node = nullptr;
    if (argv[3][0] == '-') {
        node = start_node(&argv[3]);
        load.client = tenure_node_client(node, &options, nullptr);
    } else {
        options.socket = argv[3];
        CHECK(tenure_client_create(&options, &load.client, nullptr) == TENURE_ERROR_NONE);
    }
    CHECK(load.client != nullptr);
    measure(&load, (unsigned)count, (int)strtol(argv[2], nullptr, 10));
    tenure_client_destroy(load.client);
    return node == nullptr || tenure_node_stop(node) ? 0 : 1;
}
