/* A gateway whose one keeper holds leases that all differ in their TTL, over many namespaces.
 *
 * `kinds_holder SOCKET LEASES NAMESPACES TTL_MS`: lease i is `box-i` in the namespace
 * `ns-(i mod NAMESPACES)`, with a TTL of TTL_MS + i. It says `granted` when it has them all. For
 * each line on its standard input it says
 *
 *     HELD LOST JEOPARDY CHANGED MARGIN_MS
 *
 * which are the leases that it holds now, the events of these two kinds and the new tokens so far,
 * and the least time that a lease has left now. It ends with its standard input. */
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define CLAIMERS 32u /* threads, whose claims share commits */
#define PREFIX   "box-"

struct gateway {
    struct tenure_keeper *keeper;
    unsigned leases;
    unsigned namespaces;
    uint64_t ttl_ms;
    atomic_uint next; /* lease to be claimed */
    uint64_t *tokens; /* first told; the listener's */
    atomic_uint lost;
    atomic_uint jeopardy;
    atomic_uint changed;
};

struct name {
    char ns[16];
    char key[16];
};

static struct name name_of(const struct gateway *gateway, unsigned idx)
{
    struct name name;
    (void)snprintf(name.ns, sizeof name.ns, "ns-%u", idx % gateway->namespaces);
    (void)snprintf(name.key, sizeof name.key, PREFIX "%u", idx);
    return name;
}

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct gateway *gateway = ctx;
    uint64_t *token = &gateway->tokens[strtoul(event->verdict.key + strlen(PREFIX), nullptr, 10)];
    gateway->lost += event->kind == TENURE_EVENT_LOST;
    gateway->jeopardy += event->kind == TENURE_EVENT_JEOPARDY;
    gateway->changed += *token != 0 && *token != event->verdict.token;
    *token = event->verdict.token;
}

static void *claim_leases(void *ctx)
{
    struct gateway *gateway = ctx;
    for (unsigned i = gateway->next++; i < gateway->leases; i = gateway->next++) {
        const struct name name = name_of(gateway, i);
        const struct tenure_item item = {.key = name.key};
        const struct tenure_call call = {
            .ns = name.ns, .ttl_ms = gateway->ttl_ms + i, .items = &item, .item_count = 1};
        struct tenure_reply *reply = nullptr;
        CHECK(tenure_keeper_claim(gateway->keeper, &call, &reply, nullptr) == TENURE_ERROR_NONE);
        CHECK(reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED);
        tenure_reply_free(reply);
    }
    return nullptr;
}

static void report(struct gateway *gateway)
{
    unsigned held = 0;
    uint64_t margin_ns = UINT64_MAX;
    for (unsigned i = 0; i < gateway->leases; i++) {
        const struct name name = name_of(gateway, i);
        uint64_t until_ns = tenure_keeper_until_ns(gateway->keeper, name.ns, name.key);
        held += until_ns != 0;
        margin_ns = min_u64(margin_ns, sub_or_zero_u64(until_ns, tenure_now_ns()));
    }
    (void)printf("%u %u %u %u %" PRIu64 "\n", held, atomic_load(&gateway->lost),
                 atomic_load(&gateway->jeopardy), atomic_load(&gateway->changed),
                 ns_to_ms_floor(margin_ns));
}

int main(int argc, char **argv)
{
    if (argc != 5) {
        return 2;
    }
    struct gateway gateway = {.leases = (unsigned)strtoul(argv[2], nullptr, 10),
                              .namespaces = (unsigned)strtoul(argv[3], nullptr, 10),
                              .ttl_ms = strtoull(argv[4], nullptr, 10)};
    struct tenure_client *client = nullptr;
    pthread_t claimers[CLAIMERS];
    const struct tenure_options options = {.socket = argv[1]};
    const struct tenure_keeper_options told = {.on_event = on_event, .ctx = &gateway};
    gateway.tokens = calloc(gateway.leases, sizeof *gateway.tokens);
    CHECK(gateway.tokens != nullptr);
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    CHECK(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_create(client, &told, &gateway.keeper, nullptr) == TENURE_ERROR_NONE);
    for (unsigned i = 0; i < CLAIMERS; i++) {
        CHECK(pthread_create(&claimers[i], nullptr, claim_leases, &gateway) == 0);
    }
    for (unsigned i = 0; i < CLAIMERS; i++) {
        CHECK(pthread_join(claimers[i], nullptr) == 0);
    }
    (void)printf("granted\n");
    while (getchar() != EOF) {
        report(&gateway);
    }
    tenure_keeper_destroy(gateway.keeper);
    tenure_client_destroy(client);
    free(gateway.tokens);
    return 0;
}
