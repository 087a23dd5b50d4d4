/* A bucket number is the low bits of the hash, as many as the largest bucket number needs. If that
 * bucket does not exist yet, one bit fewer is used. Adding bucket n therefore splits the chain of
 * the bucket that differs from n only in the highest bit, and removing it joins the two.
 *
 * Buckets are stored in segments of equal size, so that growing never copies more than one segment.
 * The first segment grows by doubling, for namespaces with few leases; the others are allocated
 * whole. The table is not resized while it has between one and two buckets per element, so
 * repeatedly adding and removing one element moves nothing.
 *
 * The array of segments is copied when it doubles; it has one pointer for 4,096 buckets. */
#include "fsm/tables/key_index.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

#define BUCKETS_MIN     8u    /* buckets allocated by the first insertion: one cache line */
#define SEGMENT_BUCKETS 4096u /* buckets per allocated block: a power of two; 32 KiB */
#define SEGMENTS_FIRST  4u
/* How many buckets key_index_fill prefetches at once: about as many cache misses as a core can
 * overlap. */
#define FILL_AHEAD     16u
#define CACHE_LINE_LEN 64u

static uint64_t hash_of(const struct key_index *index, const struct key_index_node *node);
static void link_first(struct key_index *index, struct key_index_node *node, uint64_t hash);
static size_t mask_of(size_t bucket_count);
static struct key_index_bucket *bucket_at(const struct key_index *index, size_t number);
static struct key_index_bucket *bucket_of(const struct key_index *index, uint64_t hash);
static void begin(struct key_index *index);
static void split(struct key_index *index);
static void prefetch_node(const struct key_index_node *node);
static void join(struct key_index *index);
static void make_room(struct key_index *index);
static void give_back(struct key_index *index);
static void resize_first(struct key_index *index, size_t from, size_t to);

void key_index_init(struct key_index *index, const struct hash_key *hash_key,
                    key_index_key_cb key_of)
{
    *index = (struct key_index){.hash_key = *hash_key, .key_of = key_of};
}

void key_index_deinit(struct key_index *index)
{
    for (size_t i = 0; i * SEGMENT_BUCKETS < index->bucket_count; i++) {
        free(index->segments[i]);
    }
    free(index->segments);
    *index = (struct key_index){.hash_key = index->hash_key, .key_of = index->key_of};
}

void key_index_insert(struct key_index *index, struct key_index_node *node)
{
    if (index->bucket_count == 0) {
        begin(index);
    } else if (index->count >= index->bucket_count) {
        split(index);
    }
    link_first(index, node, hash_of(index, node));
}

void key_index_remove(struct key_index *index, struct key_index_node *node)
{
    CHECK(index->count > 0);
    struct key_index_node **link = &bucket_of(index, hash_of(index, node))->first;
    while (*link != node) {
        CHECK(*link != nullptr);
        link = &(*link)->next;
    }
    *link = node->next;
    index->count--;
    for (unsigned i = 0; i < 2; i++) {
        if (index->bucket_count > BUCKETS_MIN && index->bucket_count > 2 * index->count) {
            join(index);
        }
    }
}

void key_index_fill(struct key_index *index, struct key_index_node *const *nodes, size_t count)
{
    CHECK(index->bucket_count == 0 && count > 0);
    begin(index);
    while (index->bucket_count < count) {
        split(index);
    }
    for (size_t first = 0; first < count; first += FILL_AHEAD) {
        uint64_t hashes[FILL_AHEAD];
        size_t group = count - first < FILL_AHEAD ? count - first : FILL_AHEAD;
        for (size_t i = 0; i < group; i++) {
            hashes[i] = hash_of(index, nodes[first + i]);
            __builtin_prefetch(bucket_of(index, hashes[i]));
        }
        for (size_t i = 0; i < group; i++) {
            link_first(index, nodes[first + i], hashes[i]);
        }
    }
}

struct key_index_node *key_index_chain(const struct key_index *index, uint64_t hash)
{
    return index->count == 0 ? nullptr : bucket_of(index, hash)->first;
}

void key_index_prefetch(const struct key_index *index, uint64_t hash)
{
    if (index->count > 0) {
        __builtin_prefetch(bucket_of(index, hash));
    }
}

size_t key_index_memory(const struct key_index *index)
{
    size_t count = index->bucket_count;
    size_t buckets = (count + SEGMENT_BUCKETS - 1) / SEGMENT_BUCKETS * SEGMENT_BUCKETS;
    if (count < SEGMENT_BUCKETS && count > 0) {
        buckets = mask_of(count) + 1;
    }
    return index->segment_cap * sizeof *index->segments + buckets * sizeof(struct key_index_bucket);
}

bool key_index_consistent(const struct key_index *index)
{
    size_t count = 0;
    for (size_t number = 0; number < index->bucket_count; number++) {
        const struct key_index_bucket *bucket = bucket_at(index, number);
        for (const struct key_index_node *node = bucket->first; node != nullptr;
             node = node->next) {
            if (bucket_of(index, hash_of(index, node)) != bucket || ++count > index->count) {
                return false;
            }
        }
    }
    return count == index->count;
}

static uint64_t hash_of(const struct key_index *index, const struct key_index_node *node)
{
    return key_index_hash(index, index->key_of(node));
}

static void link_first(struct key_index *index, struct key_index_node *node, uint64_t hash)
{
    struct key_index_bucket *bucket = bucket_of(index, hash);
    node->next = bucket->first;
    bucket->first = node;
    index->count++;
}

/* Returns a mask of as many low bits as the largest bucket number has. */
static size_t mask_of(size_t bucket_count)
{
    size_t largest = bucket_count - 1;
    return (size_t)(UINT64_MAX >> __builtin_clzll(largest));
}

static struct key_index_bucket *bucket_at(const struct key_index *index, size_t number)
{
    return &index->segments[number / SEGMENT_BUCKETS][number % SEGMENT_BUCKETS];
}

static struct key_index_bucket *bucket_of(const struct key_index *index, uint64_t hash)
{
    size_t mask = mask_of(index->bucket_count);
    size_t number = (size_t)hash & mask;
    return bucket_at(index, number < index->bucket_count ? number : number & mask >> 1);
}

static void begin(struct key_index *index)
{
    index->segments = xcalloc(SEGMENTS_FIRST, sizeof *index->segments);
    index->segment_cap = SEGMENTS_FIRST;
    resize_first(index, 0, BUCKETS_MIN);
    index->bucket_count = BUCKETS_MIN;
}

/* Adds a bucket, and moves into it the elements that now hash to it from the bucket that held
 * them. */
static void split(struct key_index *index)
{
    make_room(index);
    size_t number = index->bucket_count++;
    size_t mask = mask_of(index->bucket_count);
    struct key_index_bucket *bucket = bucket_at(index, number);
    struct key_index_node **link = &bucket_at(index, number & mask >> 1)->first;
    bucket->first = nullptr;
    while (*link != nullptr) {
        struct key_index_node *node = *link;
        if (((size_t)hash_of(index, node) & mask) == number) {
            *link = node->next;
            node->next = bucket->first;
            bucket->first = node;
        } else {
            link = &node->next;
        }
    }
    /* Prefetch the chains that are split next, since each element would be a cache miss. */
    const struct key_index_node *next = bucket_at(index, (number + 2) & mask >> 1)->first;
    const struct key_index_node *sooner = bucket_at(index, (number + 1) & mask >> 1)->first;
    prefetch_node(next);
    prefetch_node(sooner != nullptr ? sooner->next : nullptr);
}

/* Prefetches a node, and its key if that follows the node, as in struct lease. NULL is harmless. */
static void prefetch_node(const struct key_index_node *node)
{
    __builtin_prefetch(node);
    __builtin_prefetch((const void *)((uintptr_t)node + CACHE_LINE_LEN - 1));
}

/* Removes the last bucket, and merges its chain into the bucket from which it was split. */
static void join(struct key_index *index)
{
    size_t number = index->bucket_count - 1;
    struct key_index_bucket *bucket = bucket_at(index, number);
    struct key_index_bucket *merged = bucket_at(index, number & mask_of(index->bucket_count) >> 1);
    struct key_index_node **link = &bucket->first;
    while (*link != nullptr) {
        link = &(*link)->next;
    }
    *link = merged->first;
    merged->first = bucket->first;
    index->bucket_count--;
    give_back(index);
}

/* Allocates memory for one more bucket, if necessary. */
static void make_room(struct key_index *index)
{
    size_t count = index->bucket_count;
    if (count < SEGMENT_BUCKETS) {
        if ((count & (count - 1)) == 0) {
            resize_first(index, count, 2 * count);
        }
        return;
    }
    size_t segment = count / SEGMENT_BUCKETS;
    if (count % SEGMENT_BUCKETS != 0) {
        return;
    }
    if (segment == index->segment_cap) {
        size_t cap = 2 * index->segment_cap;
        struct key_index_bucket **segments = xrealloc(index->segments, cap * sizeof *segments);
        index->segments = segments;
        index->segment_cap = cap;
    }
    index->segments[segment] = xmalloc(SEGMENT_BUCKETS * sizeof **index->segments);
}

/* Frees the memory that is no longer needed after a bucket was removed. */
static void give_back(struct key_index *index)
{
    size_t count = index->bucket_count;
    if (count >= SEGMENT_BUCKETS) {
        if (count % SEGMENT_BUCKETS == 0) {
            free(index->segments[count / SEGMENT_BUCKETS]);
        }
    } else if ((count & (count - 1)) == 0) {
        resize_first(index, 2 * count, count);
    }
}

static void resize_first(struct key_index *index, size_t from, size_t to)
{
    struct key_index_bucket *buckets = xrealloc(index->segments[0], to * sizeof *buckets);
    for (size_t i = from; i < to; i++) {
        buckets[i].first = nullptr;
    }
    index->segments[0] = buckets;
}
