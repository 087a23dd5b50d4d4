/* A gateway that keeps many leases at one node, and a peer at another one that takes some away.
 *
 * Usage: bench_keeper SOCKET PEER_SOCKET LEASES TTL_MS TAKES
 *
 * Each part ends with one line of JSON, and the next one begins when a line comes on the standard
 * input, so that whoever measures the nodes knows what they do meanwhile:
 *
 *   1. all LEASES are acquired, and kept from then on
 *   2. what the keeper has told of them so far, and how many the table has not as they were granted
 *   3. TAKES times the peer takes one more lease: how long after its call the keeper told the loss
 *
 * Before each take both are silent for a while, since that is how a loss comes: alone. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/tenure.h"
#include "tests/bench/histogram.h"

#define BATCH_KEYS   1000u /* as many as fit a reply to `owner` with the longest metadata */
#define KEY_TEXT_LEN 24u
#define TAKEN_KEY    "taken"
#define NAMESPACE    "bench"
#define NS_PER_MS    1000000u

/* Silence before a take: spread over two heartbeats of a leader, and a bit. */
#define SILENCE_MS_MIN  20u
#define SILENCE_MS_STEP 37u
#define SILENCE_MS_SPAN 100u

struct gateway {
    struct tenure_client *client;
    struct tenure_client *peer;
    struct tenure_keeper *keeper;
    char (*keys)[KEY_TEXT_LEN];
    uint64_t *tokens; /* as they were granted */
    unsigned lease_count;
    atomic_uint jeopardy; /* events of what is kept, as the next */
    atomic_uint lost;
    pthread_mutex_t lock; /* of all that follows */
    pthread_cond_t told;
    uint64_t lost_ns; /* when it was told of the one that is taken; 0: not yet */
};

static void fail(const char *what, const struct tenure_failure *failure)
{
    (void)fprintf(stderr, "bench_keeper: %s: %s\n", what, failure->message);
    exit(1);
}

static void *allocate(size_t count, size_t len)
{
    void *memory = calloc(count + 1, len);
    if (memory == nullptr) {
        fail("memory", &(struct tenure_failure){0});
    }
    return memory;
}

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct gateway *gateway = ctx;
    uint64_t now_ns = tenure_now_ns();
    if (strcmp(event->verdict.key, TAKEN_KEY) != 0) {
        (void)atomic_fetch_add(&gateway->jeopardy, event->kind == TENURE_EVENT_JEOPARDY);
        (void)atomic_fetch_add(&gateway->lost, event->kind == TENURE_EVENT_LOST);
        return;
    }
    if (event->kind == TENURE_EVENT_LOST) {
        (void)pthread_mutex_lock(&gateway->lock);
        gateway->lost_ns = now_ns;
        (void)pthread_cond_signal(&gateway->told);
        (void)pthread_mutex_unlock(&gateway->lock);
    }
}

static struct tenure_client *connect_to(const char *socket)
{
    struct tenure_client *client = nullptr;
    struct tenure_failure failure;
    const struct tenure_options options = {.socket = socket, .ns = NAMESPACE};
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE) {
        fail(socket, &failure);
    }
    return client;
}

static unsigned make_items(const struct gateway *gateway, unsigned first, struct tenure_item *items)
{
    unsigned count = 0;
    while (count < BATCH_KEYS && first + count < gateway->lease_count) {
        items[count] = (struct tenure_item){.key = gateway->keys[first + count]};
        count++;
    }
    return count;
}

static void claim_all(struct gateway *gateway, struct tenure_item *items, uint64_t ttl_ms)
{
    struct tenure_failure failure;
    unsigned count = 0;
    for (unsigned first = 0; first < gateway->lease_count; first += count) {
        struct tenure_reply *reply = nullptr;
        count = make_items(gateway, first, items);
        const struct tenure_call call = {.ttl_ms = ttl_ms, .items = items, .item_count = count};
        if (tenure_keeper_claim(gateway->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            fail("claim", &failure);
        }
        for (unsigned i = 0; i < count; i++) {
            if (reply->outcomes[i].kind != TENURE_OUTCOME_GRANTED) {
                fail(tenure_outcome_name(reply->outcomes[i].kind), &(struct tenure_failure){0});
            }
            gateway->tokens[first + i] = reply->outcomes[i].token;
        }
        tenure_reply_free(reply);
    }
}

/* A lease that lapsed and was established again has another token. */
static unsigned count_changed(const struct gateway *gateway, struct tenure_item *items)
{
    struct tenure_failure failure;
    unsigned changed = 0;
    unsigned count = 0;
    for (unsigned first = 0; first < gateway->lease_count; first += count) {
        struct tenure_reply *reply = nullptr;
        count = make_items(gateway, first, items);
        const struct tenure_call call = {.items = items, .item_count = count};
        if (tenure_owner(gateway->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            fail("owner", &failure);
        }
        for (unsigned i = 0; i < count; i++) {
            const struct tenure_lease *lease = &reply->leases[i];
            bool same = lease->key != nullptr && lease->token == gateway->tokens[first + i];
            changed += same ? 0 : 1;
        }
        tenure_reply_free(reply);
    }
    return changed;
}

static void sleep_ms(unsigned ms)
{
    const struct timespec pause = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * NS_PER_MS};
    (void)nanosleep(&pause, nullptr);
}

/* The keeper has the key, and then the peer. Returns how long the keeper did not know. */
static uint64_t lose_one(struct gateway *gateway, uint64_t ttl_ms, unsigned silence_ms)
{
    struct tenure_failure failure;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = TAKEN_KEY};
    const struct tenure_call call = {.ttl_ms = ttl_ms, .items = &item, .item_count = 1};
    if (tenure_keeper_take(gateway->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fail("take by the keeper", &failure);
    }
    tenure_reply_free(reply);
    sleep_ms(silence_ms);
    (void)pthread_mutex_lock(&gateway->lock);
    gateway->lost_ns = 0; /* of the take before */
    (void)pthread_mutex_unlock(&gateway->lock);
    uint64_t asked_ns = tenure_now_ns();
    if (tenure_take(gateway->peer, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fail("take by the peer", &failure);
    }
    tenure_reply_free(reply);
    (void)pthread_mutex_lock(&gateway->lock);
    while (gateway->lost_ns == 0) {
        (void)pthread_cond_wait(&gateway->told, &gateway->lock);
    }
    uint64_t lost_ns = gateway->lost_ns;
    (void)pthread_mutex_unlock(&gateway->lock);
    return lost_ns - asked_ns;
}

static void wait_for_line(void)
{
    int c = 0;
    (void)fflush(stdout);
    while ((c = getchar()) != '\n') {
        if (c == EOF) {
            exit(0); /* nobody measures any more */
        }
    }
}

int main(int argc, char **argv)
{
    if (argc != 6) {
        (void)fprintf(stderr, "usage: bench_keeper SOCKET PEER_SOCKET LEASES TTL_MS TAKES\n");
        return 2;
    }
    uint64_t ttl_ms = strtoull(argv[4], nullptr, 10);
    unsigned takes = (unsigned)strtoul(argv[5], nullptr, 10);
    struct gateway gateway = {.client = connect_to(argv[1]),
                              .peer = connect_to(argv[2]),
                              .lease_count = (unsigned)strtoul(argv[3], nullptr, 10),
                              .lock = PTHREAD_MUTEX_INITIALIZER,
                              .told = PTHREAD_COND_INITIALIZER};
    struct tenure_item *items = allocate(BATCH_KEYS, sizeof *items);
    gateway.keys = allocate(gateway.lease_count, sizeof *gateway.keys);
    gateway.tokens = allocate(gateway.lease_count, sizeof *gateway.tokens);
    for (unsigned i = 0; i < gateway.lease_count; i++) {
        (void)snprintf(gateway.keys[i], KEY_TEXT_LEN, "kept-%u", i);
    }
    struct tenure_failure failure;
    const struct tenure_keeper_options options = {.on_event = on_event, .ctx = &gateway};
    if (tenure_keeper_create(gateway.client, &options, &gateway.keeper, &failure) !=
        TENURE_ERROR_NONE) {
        fail("keeper", &failure);
    }
    claim_all(&gateway, items, ttl_ms);
    (void)printf("{\"leases\": %u}\n", gateway.lease_count);
    wait_for_line();
    (void)printf("{\"changed\": %u, \"jeopardy\": %u, \"lost\": %u}\n",
                 count_changed(&gateway, items), atomic_load(&gateway.jeopardy),
                 atomic_load(&gateway.lost));
    wait_for_line();
    struct histogram *histogram = allocate(1, sizeof *histogram);
    for (unsigned i = 0; i < takes; i++) {
        unsigned silence_ms = SILENCE_MS_MIN + i * SILENCE_MS_STEP % SILENCE_MS_SPAN;
        histogram_add(histogram, lose_one(&gateway, ttl_ms, silence_ms));
    }
    (void)printf("{\"takes\": %u, \"p50_ms\": %.3f, \"p99_ms\": %.3f, \"max_ms\": %.3f}\n", takes,
                 (double)histogram_at(histogram, 500) / NS_PER_MS,
                 (double)histogram_at(histogram, 990) / NS_PER_MS,
                 (double)histogram->max_ns / NS_PER_MS);
    wait_for_line();
    tenure_keeper_destroy(gateway.keeper);
    tenure_client_destroy(gateway.peer);
    tenure_client_destroy(gateway.client);
    free(histogram);
    free(gateway.tokens);
    free(gateway.keys);
    free(items);
    return 0;
}
