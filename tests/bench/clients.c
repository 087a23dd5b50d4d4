/* Many remote clients in one process, each a tenure_client with its own connection and ten leases
 * of 30 s. A pool of threads renews all of them in one burst every 10 s, so after a node's death
 * its clients fail over together.
 *
 * Usage: bench_clients URL CLIENTS SECONDS
 * An empty line when all have their leases, and a line of JSON SECONDS later. A lease is lost if a
 * renewal is refused, or is confirmed only after the holder's own deadline. */
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define LEASE_COUNT  10u
#define TTL_MS       30000u
#define THREAD_COUNT 64u

struct client {
    struct tenure_client *library;
    char keys[LEASE_COUNT][32];
    struct tenure_item items[LEASE_COUNT];
    uint64_t deadline_ns; /* until when the holder may rely on its leases */
};

struct fleet {
    const char *url;
    struct client *clients;
    size_t count;
    void (*step)(struct fleet *fleet, size_t idx);
    atomic_size_t next;
    atomic_uint lost;
    atomic_uint retries;
};

static void require(enum tenure_error error, const struct tenure_failure *failure)
{
    if (error != TENURE_ERROR_NONE) {
        (void)fprintf(stderr, "bench_clients: %s\n", failure->message);
        _Exit(1);
    }
}

/* All clients connect before the first claims, since that may take longer than a lease lasts. */
static void open_client(struct fleet *fleet, size_t idx)
{
    struct client *client = &fleet->clients[idx];
    const struct tenure_options options = {.socket = fleet->url, .deadline_ms = 20000};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    require(tenure_client_create(&options, &client->library, &failure), &failure);
    require(tenure_count(client->library, &(struct tenure_call){0}, &reply, &failure), &failure);
    tenure_reply_free(reply);
}

static void claim(struct fleet *fleet, size_t idx)
{
    struct client *client = &fleet->clients[idx];
    for (unsigned i = 0; i < LEASE_COUNT; i++) {
        (void)snprintf(client->keys[i], sizeof client->keys[i], "client-%zu/%u", idx, i);
        client->items[i].key = client->keys[i];
    }
    const struct tenure_call call = {
        .ttl_ms = TTL_MS, .items = client->items, .item_count = LEASE_COUNT};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    require(tenure_claim(client->library, &call, &reply, &failure), &failure);
    for (unsigned i = 0; i < LEASE_COUNT; i++) {
        CHECK(reply->outcomes[i].kind == TENURE_OUTCOME_GRANTED);
        client->items[i].has_if_token = true;
        client->items[i].if_token = reply->outcomes[i].token;
    }
    client->deadline_ns = reply->outcomes[0].deadline_ns;
    tenure_reply_free(reply);
}

static void renew(struct fleet *fleet, size_t idx)
{
    struct client *client = &fleet->clients[idx];
    const struct tenure_call call = {
        .ttl_ms = TTL_MS, .deadline_ms = 5000, .items = client->items, .item_count = LEASE_COUNT};
    while (tenure_now_ns() < client->deadline_ns) {
        struct tenure_reply *reply = nullptr;
        unsigned renewed_count = 0;
        if (tenure_renew(client->library, &call, &reply, nullptr) == TENURE_ERROR_NONE) {
            for (unsigned i = 0; i < LEASE_COUNT; i++) {
                renewed_count += reply->outcomes[i].kind == TENURE_OUTCOME_RENEWED ? 1 : 0;
            }
        }
        bool is_kept = renewed_count == LEASE_COUNT && tenure_now_ns() < client->deadline_ns;
        client->deadline_ns = is_kept ? reply->outcomes[0].deadline_ns : client->deadline_ns;
        tenure_reply_free(reply);
        if (is_kept) {
            return;
        }
        fleet->retries++;
    }
    fleet->lost += client->deadline_ns != 0 ? LEASE_COUNT : 0;
    client->deadline_ns = 0;
}

static void *work(void *ctx)
{
    struct fleet *fleet = ctx;
    for (size_t idx; (idx = fleet->next++) < fleet->count;) {
        fleet->step(fleet, idx);
    }
    return nullptr;
}

/* Runs `step` for every client, and returns how long that took. */
static uint64_t for_all(struct fleet *fleet, void (*step)(struct fleet *fleet, size_t idx))
{
    uint64_t began_ns = tenure_now_ns();
    pthread_t threads[THREAD_COUNT];
    fleet->step = step;
    fleet->next = 0;
    for (unsigned i = 0; i < THREAD_COUNT; i++) {
        CHECK(pthread_create(&threads[i], nullptr, work, fleet) == 0);
    }
    for (unsigned i = 0; i < THREAD_COUNT; i++) {
        CHECK(pthread_join(threads[i], nullptr) == 0);
    }
    return tenure_now_ns() - began_ns;
}

int main(int argc, char **argv)
{
    if (argc != 4) {
        (void)fputs("usage: bench_clients URL CLIENTS SECONDS\n", stderr);
        return 2;
    }
    struct fleet fleet = {.url = argv[1], .count = strtoul(argv[2], nullptr, 10)};
    fleet.clients = calloc(fleet.count, sizeof *fleet.clients);
    CHECK(fleet.clients != nullptr);
    uint64_t connect_ns = for_all(&fleet, open_client);
    (void)for_all(&fleet, claim);
    (void)puts("");
    (void)fflush(stdout);
    uint64_t at_ns = tenure_now_ns();
    uint64_t end_ns = at_ns + strtoull(argv[3], nullptr, 10) * NS_PER_S;
    uint64_t longest_ns = 0;
    while (at_ns < end_ns) {
        at_ns = min_u64(at_ns + ms_to_ns(TTL_MS / 3), end_ns);
        const struct timespec at = {(time_t)(at_ns / NS_PER_S), (long)(at_ns % NS_PER_S)};
        (void)clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &at, nullptr);
        longest_ns = max_u64(longest_ns, for_all(&fleet, renew));
    }
    (void)printf("{\"lost\": %u, \"retries\": %u, \"connect_s\": %.2f, \"renew_all_s\": %.2f}\n",
                 (unsigned)fleet.lost, (unsigned)fleet.retries, (double)connect_ns / 1e9,
                 (double)longest_ns / 1e9);
    (void)fflush(stdout);
    (void)getchar(); /* the connections stay open until the nodes are measured */
    _Exit(0);
}
