/* The gateway host beside one node of the chaos test: `chaos_load NODE SOCKET SEED FOLDER`, ends
 * with SIGTERM or with its parent.
 *
 * Two callers, each a thread. The *fighter* has two owners and asks for whatever the protocol has,
 * on all keys. The *holder* lives as a gateway does: it claims a key, renews it when the product's
 * `holding` says so, tears it down and lets it go. Some keys are calm: nobody takes them, so that a
 * holder keeps its lease as long as the cluster keeps its word.
 *
 * A key is in use for EPOCH_NS and then followed by another one; the boot clock, which all hosts of
 * one machine share, says by which. */
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/prctl.h>

#include "fsm/base/rng.h"
#include "tests/chaos/caller.h"

#define CALLERS    2u
#define OWNERS     2u                  /* of the fighter */
#define SLOTS      8u                  /* keys in use at one time */
#define SLOTS_CALM 4u                  /* the first ones */
#define EPOCH_NS   (10000 * NS_PER_MS) /* a few hundred operations a key: see tests/checker */

/* A call is cancelled after a power of two of nanoseconds: at once, or after up to 4 ms. */
#define CANCEL_BITS 23u

struct host_caller {
    struct caller caller;
    pthread_t thread;
    const atomic_bool *stopping;
    struct rng rng;
    char owners[OWNERS][CALLER_TEXT_LEN];
    struct held held[OWNERS][SLOTS];
};

/* What a holder does with the lease that it has now. */
struct life {
    struct held *held;
    uint64_t until_ns;
    bool is_teardown;
};

static void *fight(void *argument);
static void use_again(struct host_caller *host, struct held *held);
static void *hold(void *argument);
static void life_begin(struct host_caller *host, struct life *life);
static void life_go_on(struct host_caller *host, const struct life *life);
static void life_end(struct host_caller *host, struct life *life);
static void draw_call(struct host_caller *host, struct call *call);
static void draw_options(struct rng *rng, struct call *call);
static void draw_item(struct rng *rng, const struct call *call, struct key_item *item,
                      uint64_t token_seen);
static struct held *held_now(struct host_caller *host, unsigned owner, unsigned slot);
static uint64_t between(struct rng *rng, uint64_t least, uint64_t most);

int main(int argc, char **argv)
{
    if (argc != 5) {
        (void)fprintf(stderr, "usage: chaos_load NODE SOCKET SEED FOLDER\n");
        return 2;
    }
    unsigned node = (unsigned)strtoul(argv[1], nullptr, 10);
    uint64_t seed = strtoull(argv[3], nullptr, 10);
    sigset_t ends;
    (void)sigemptyset(&ends);
    (void)sigaddset(&ends, SIGTERM);
    CHECK(pthread_sigmask(SIG_BLOCK, &ends, nullptr) == 0);
    CHECK(prctl(PR_SET_PDEATHSIG, SIGTERM) == 0);
    atomic_bool stopping = false;
    struct host_caller *hosts = calloc(CALLERS, sizeof *hosts);
    CHECK(hosts != nullptr);
    for (unsigned i = 0; i < CALLERS; i++) {
        unsigned number = node * CALLERS + i;
        hosts[i].stopping = &stopping;
        rng_init(&hosts[i].rng, seed * 100 + number);
        caller_open(&hosts[i].caller, node, number, argv[2], argv[4]);
        for (unsigned owner = 0; owner < OWNERS; owner++) {
            (void)snprintf(hosts[i].owners[owner], CALLER_TEXT_LEN, "gateway-%u-%u", number, owner);
        }
        CHECK(pthread_create(&hosts[i].thread, nullptr, i == 0 ? fight : hold, &hosts[i]) == 0);
    }
    int got = 0;
    CHECK(sigwait(&ends, &got) == 0);
    atomic_store(&stopping, true);
    bool unexpected = false;
    for (unsigned i = 0; i < CALLERS; i++) {
        CHECK(pthread_join(hosts[i].thread, nullptr) == 0);
        for (unsigned at = 0; at < OWNERS * SLOTS; at++) {
            caller_follow_key(&hosts[i].caller, &hosts[i].held[at / SLOTS][at % SLOTS], "", "");
        }
        unexpected = unexpected || hosts[i].caller.unexpected;
        caller_close(&hosts[i].caller);
    }
    free(hosts);
    return unexpected ? 1 : 0;
}

static void *fight(void *argument)
{
    struct host_caller *host = argument;
    while (!atomic_load(host->stopping)) {
        struct call call = {0};
        draw_call(host, &call);
        bool cancels = rng_chance(&host->rng, 50);
        call.cancel_ns = cancels ? 1ull << rng_below(&host->rng, CANCEL_BITS) : 0;
        if (caller_ask(&host->caller, &call) && cancels) {
            use_again(host, call.held[0]);
        }
        caller_pause(between(&host->rng, 0, 10) * NS_PER_MS);
    }
    return nullptr;
}

/* Follows a cancelled call at once with another about its key, which a late effect would spoil. */
static void use_again(struct host_caller *host, struct held *held)
{
    static const enum proto_method methods[] = {PROTO_METHOD_CLAIM, PROTO_METHOD_RENEW,
                                                PROTO_METHOD_OWNER};
    struct call call = {.method = methods[rng_below(&host->rng, sizeof methods / sizeof *methods)]};
    draw_options(&host->rng, &call);
    call_add_key(&call, held);
    (void)caller_ask(&host->caller, &call);
}

static void *hold(void *argument)
{
    struct host_caller *host = argument;
    struct life life = {0};
    while (!atomic_load(host->stopping)) {
        uint64_t now_ns = caller_now();
        if (life.held == nullptr || !held_lease_believes(&life.held->holding, now_ns)) {
            life_begin(host, &life);
        } else if (now_ns >= life.until_ns) {
            life_end(host, &life);
        } else {
            life_go_on(host, &life);
        }
    }
    return nullptr;
}

/* Somebody else may have the key: then another one is tried a little later. */
static void life_begin(struct host_caller *host, struct life *life)
{
    caller_pause(between(&host->rng, 10, 100) * NS_PER_MS);
    life->held = held_now(host, 0, (unsigned)rng_below(&host->rng, SLOTS_CALM));
    life->until_ns = caller_now() + between(&host->rng, 500, 9000) * NS_PER_MS;
    life->is_teardown = false;
    struct call call = {.method = PROTO_METHOD_CLAIM, .deadline_ms = 1000};
    call.op.ttl_ms = between(&host->rng, 1000, 4000);
    call_add_key(&call, life->held);
    (void)caller_ask(&host->caller, &call);
}

/* Waits until a renewal is due, in jeopardy not for long, and renews. */
static void life_go_on(struct host_caller *host, const struct life *life)
{
    const struct held_lease *holding = &life->held->holding;
    uint64_t now_ns = caller_now();
    uint64_t due_ns = holding->state == HELD_LEASE_STATE_JEOPARDY
                          ? now_ns + 50 * NS_PER_MS
                          : held_lease_renew_ns(holding, now_ns);
    caller_pause(sub_or_zero_u64(min_u64(due_ns, life->until_ns), now_ns));
    struct call call = {.method = PROTO_METHOD_RENEW, .deadline_ms = 1000};
    if (life->is_teardown) {
        call.method = PROTO_METHOD_HEARTBEAT;
    }
    call.op.ttl_ms = holding->ttl_ms;
    call_add_key(&call, life->held);
    (void)caller_ask(&host->caller, &call);
}

/* Half of them are torn down first, which takes a while and is kept alive by heartbeats. */
static void life_end(struct host_caller *host, struct life *life)
{
    struct call call = {.method = PROTO_METHOD_RELEASE, .deadline_ms = 1000};
    life->is_teardown = !life->is_teardown && rng_chance(&host->rng, 500);
    if (life->is_teardown) {
        call.method = PROTO_METHOD_CLAIM;
        call.op.destroy = true;
        call.op.ttl_ms = between(&host->rng, 1000, 3000);
        life->until_ns = caller_now() + between(&host->rng, 200, 3000) * NS_PER_MS;
    }
    call_add_key(&call, life->held);
    call.items[0].has_if_token = true;
    call.items[0].if_token = life->held->holding.token;
    (void)caller_ask(&host->caller, &call);
}

static void draw_call(struct host_caller *host, struct call *call)
{
    static const struct {
        enum proto_method method;
        unsigned weight; /* of 100 */
    } mix[] = {
        {PROTO_METHOD_TAKE, 12},    {PROTO_METHOD_CLAIM, 26},    {PROTO_METHOD_RENEW, 22},
        {PROTO_METHOD_RELEASE, 12}, {PROTO_METHOD_HEARTBEAT, 6}, {PROTO_METHOD_OWNER, 22},
    };
    struct rng *rng = &host->rng;
    uint64_t dice = rng_below(rng, 100);
    unsigned drawn = 0;
    for (; dice >= mix[drawn].weight; drawn++) {
        dice -= mix[drawn].weight;
    }
    call->method = mix[drawn].method;
    draw_options(rng, call);
    bool takes = call->method == PROTO_METHOD_TAKE;
    bool single = takes || call->method == PROTO_METHOD_HEARTBEAT || !rng_chance(rng, 200);
    uint64_t count = single ? 1 : between(rng, 1, CALL_KEYS_MAX);
    uint64_t slot = takes ? between(rng, SLOTS_CALM, SLOTS - 1) : rng_below(rng, SLOTS);
    unsigned owner = (unsigned)rng_below(rng, OWNERS);
    for (uint64_t i = 0; i < count; i++) {
        struct held *held = held_now(host, owner, (unsigned)((slot + i) % SLOTS));
        call_add_key(call, held);
        draw_item(rng, call, &call->items[i], held->token_seen);
    }
}

static void draw_options(struct rng *rng, struct call *call)
{
    static const uint64_t deadlines_ms[] = {10, 15, 100, 400, 3000, 3000, 3000, 3000};
    static const uint64_t ttls_ms[] = {100, 300, 1000, 3000};
    static const uint64_t graces_ms[] = {0, 50, 500, 2000};
    call->deadline_ms = deadlines_ms[rng_below(rng, sizeof deadlines_ms / sizeof *deadlines_ms)];
    if (call->method == PROTO_METHOD_OWNER) {
        call->stale = rng_chance(rng, 100);
    } else if (call->method != PROTO_METHOD_RELEASE) {
        call->op.ttl_ms = ttls_ms[rng_below(rng, sizeof ttls_ms / sizeof *ttls_ms)];
    }
    if (call->method == PROTO_METHOD_RENEW) {
        call->op.reestablish = rng_chance(rng, 400);
    }
    if (call->method == PROTO_METHOD_CLAIM) {
        call->op.destroy = rng_chance(rng, 300);
        call->op.adopt = rng_chance(rng, 300);
        uint64_t grace = rng_below(rng, sizeof graces_ms / sizeof *graces_ms);
        call->op.grace_ms = call->op.adopt ? graces_ms[grace] : 0;
    }
}

static void draw_item(struct rng *rng, const struct call *call, struct key_item *item,
                      uint64_t token_seen)
{
    bool grants = call->method == PROTO_METHOD_TAKE || call->method == PROTO_METHOD_CLAIM;
    bool guardable = call->method != PROTO_METHOD_OWNER && (!grants || call->op.destroy);
    if (guardable && token_seen != 0 && rng_chance(rng, 400)) {
        item->has_if_token = true;
        item->if_token = token_seen;
    }
    if (grants && rng_chance(rng, 100)) {
        item->identity = slice_text(rng_chance(rng, 500) ? "A" : "B");
    }
}

/* What that owner knows of the key that the slot has now. */
static struct held *held_now(struct host_caller *host, unsigned owner, unsigned slot)
{
    char key[CALLER_TEXT_LEN];
    uint64_t epoch = caller_now() / EPOCH_NS;
    (void)snprintf(key, sizeof key, "%s-%u-%" PRIu64, slot < SLOTS_CALM ? "calm" : "wild", slot,
                   epoch);
    struct held *held = &host->held[owner][slot];
    if (strcmp(held->key, key) != 0) {
        caller_follow_key(&host->caller, held, key, host->owners[owner]);
    }
    return held;
}

static uint64_t between(struct rng *rng, uint64_t least, uint64_t most)
{
    return least + rng_below(rng, most - least + 1);
}
