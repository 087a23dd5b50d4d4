/* Each write is stored under two names, the hashes of its key and of its lock. A name belongs to
 * one bucket, which keeps the names that were written last. */
#include "node/dispatch/order/recent_writes.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"

#define BUCKET_COUNT 4096u
#define BUCKET_LEN   16u

/* The last two sources of some writes. */
struct last_writes {
    uint64_t source; /* of the last write */
    uint64_t count;
    uint64_t other_count; /* of the last write from any other source */
};

struct named_writes {
    uint64_t name;
    struct last_writes last;
};

struct write_bucket {
    struct last_writes all;                /* under any name, also those that it has dropped */
    struct named_writes names[BUCKET_LEN]; /* newest first */
};

static uint64_t count_except(struct last_writes last, uint64_t source);
static unsigned place_of(const struct write_bucket *bucket, uint64_t name);
static uint64_t last_count(const struct write_bucket *bucket, unsigned place, uint64_t name,
                           uint64_t except);
static uint64_t key_name_of(const struct op *op);
static uint64_t lock_name_of(const struct op *op, uint64_t key_name);

void recent_writes_deinit(struct recent_writes *writes)
{
    free(writes->buckets);
    writes->buckets = nullptr;
}

void recent_writes_add(struct recent_writes *writes, const struct op *op, uint64_t source,
                       uint64_t count)
{
    if (writes->buckets == nullptr) {
        writes->buckets = xcalloc(BUCKET_COUNT, sizeof *writes->buckets);
    }
    uint64_t key_name = key_name_of(op);
    const uint64_t names[] = {key_name, lock_name_of(op, key_name)};
    for (unsigned i = 0; i < 2; i++) {
        struct write_bucket *bucket = &writes->buckets[names[i] % BUCKET_COUNT];
        CHECK(count >= bucket->all.count);
        unsigned place = place_of(bucket, names[i]);
        struct last_writes last = {source, count, last_count(bucket, place, names[i], source)};
        memmove(&bucket->names[1], &bucket->names[0], place * sizeof bucket->names[0]);
        bucket->names[0] = (struct named_writes){names[i], last};
        bucket->all = (struct last_writes){source, count, count_except(bucket->all, source)};
    }
}

uint64_t recent_writes_last(const struct recent_writes *writes, const struct op *op,
                            uint64_t except)
{
    if (writes->buckets == nullptr) {
        return 0;
    }
    bool replaces = op->kind == OP_KIND_TAKE || op->kind == OP_KIND_SWAP;
    uint64_t name = replaces ? key_name_of(op) : lock_name_of(op, key_name_of(op));
    const struct write_bucket *bucket = &writes->buckets[name % BUCKET_COUNT];
    return last_count(bucket, place_of(bucket, name), name, except);
}

static uint64_t count_except(struct last_writes last, uint64_t source)
{
    return last.source == source ? last.other_count : last.count;
}

/* Returns the place of the name, or the last place if the bucket does not have it. */
static unsigned place_of(const struct write_bucket *bucket, uint64_t name)
{
    unsigned place = 0;
    while (place < BUCKET_LEN - 1 && bucket->names[place].name != name) {
        place++;
    }
    return place;
}

/* A name that the bucket has dropped was written no later than the one in the last place. That
 * place has the count 0 until the bucket is full. */
static uint64_t last_count(const struct write_bucket *bucket, unsigned place, uint64_t name,
                           uint64_t except)
{
    const struct named_writes *found = &bucket->names[place];
    return found->name == name ? count_except(found->last, except)
                               : min_u64(found->last.count, count_except(bucket->all, except));
}

static uint64_t key_name_of(const struct op *op)
{
    uint64_t ns = hash64(0, op->ns.base, op->ns.len);
    return op->key_count > 0 ? hash64(ns, op->keys[0].key.base, op->keys[0].key.len) : ns;
}

static uint64_t lock_name_of(const struct op *op, uint64_t key_name)
{
    return hash64(key_name, op->owner.base, op->owner.len);
}
