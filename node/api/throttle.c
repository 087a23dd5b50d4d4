/* The generic cell rate algorithm: each bucket remembers until when its failures so far have used
 * up its allowance. */
#include "node/api/throttle.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"

/* How far a bucket's failures may reach into the future before attempts have to wait. */
#define CREDIT_NS ((THROTTLE_BURST - 1) * THROTTLE_INTERVAL_NS)

struct bucket {
    uint64_t spent_until_ns;
    struct list waits;
};

struct throttle {
    struct loop *loop;
    struct loop_timer *timer;
    uint64_t timer_ns; /* when the timer fires; UINT64_MAX: it is not set */
    struct hash_key key;
    struct bucket *buckets; /* owned; NULL until the first failure */
};

static bool take_turn(struct bucket *bucket, bool fails, uint64_t now_ns);
static void wake_for(struct throttle *throttle, const struct bucket *bucket);
static void on_timer(void *ctx, uint64_t now_ns);

struct throttle *throttle_create(struct loop *loop, const struct hash_key *key)
{
    struct throttle *throttle = xmalloc(sizeof *throttle);
    *throttle = (struct throttle){
        .loop = loop,
        .timer = loop_timer_create(loop, on_timer, throttle),
        .timer_ns = UINT64_MAX,
        .key = *key,
    };
    return throttle;
}

void throttle_destroy(struct throttle *throttle)
{
    for (unsigned i = 0; throttle->buckets != nullptr && i < THROTTLE_BUCKETS; i++) {
        CHECK(list_empty(&throttle->buckets[i].waits));
    }
    loop_timer_destroy(throttle->timer);
    free(throttle->buckets);
    free(throttle);
}

bool throttle_admit(struct throttle *throttle, struct slice source, struct throttle_wait *wait)
{
    list_init(&wait->link);
    if (throttle->buckets == nullptr) {
        if (!wait->fails) {
            return true;
        }
        throttle->buckets = xcalloc(THROTTLE_BUCKETS, sizeof *throttle->buckets);
        for (unsigned i = 0; i < THROTTLE_BUCKETS; i++) {
            list_init(&throttle->buckets[i].waits);
        }
    }
    struct bucket *bucket =
        &throttle
             ->buckets[hash64_keyed(&throttle->key, source.base, source.len) % THROTTLE_BUCKETS];
    if (list_empty(&bucket->waits) && take_turn(bucket, wait->fails, loop_now_ns(throttle->loop))) {
        return true;
    }
    list_append(&bucket->waits, &wait->link);
    wake_for(throttle, bucket);
    return false;
}

void throttle_cancel(struct throttle_wait *wait)
{
    if (wait->link.next != nullptr) {
        list_remove(&wait->link);
    }
}

/* Returns true if the bucket allows an attempt now, and then charges it for a failure. */
static bool take_turn(struct bucket *bucket, bool fails, uint64_t now_ns)
{
    if (bucket->spent_until_ns > now_ns + CREDIT_NS) {
        return false;
    }
    if (fails) {
        bucket->spent_until_ns = max_u64(bucket->spent_until_ns, now_ns) + THROTTLE_INTERVAL_NS;
    }
    return true;
}

static void wake_for(struct throttle *throttle, const struct bucket *bucket)
{
    uint64_t at_ns = sub_or_zero_u64(bucket->spent_until_ns, CREDIT_NS);
    if (at_ns < throttle->timer_ns) {
        throttle->timer_ns = at_ns;
        loop_timer_set(throttle->timer, at_ns);
    }
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct throttle *throttle = ctx;
    throttle->timer_ns = UINT64_MAX;
    for (unsigned i = 0; i < THROTTLE_BUCKETS; i++) {
        struct bucket *bucket = &throttle->buckets[i];
        for (struct list *link; (link = list_first(&bucket->waits)) != nullptr;) {
            struct throttle_wait *wait = CONTAINER_OF(link, struct throttle_wait, link);
            if (!take_turn(bucket, wait->fails, now_ns)) {
                wake_for(throttle, bucket);
                break;
            }
            list_remove(link);
            wait->on_turn(wait);
        }
    }
}
