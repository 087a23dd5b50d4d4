/* An intrusive hash table: finding an element by key costs two or three cache misses, however many
 * there are. It serves exact lookups only; ordered walks use key_order.h.
 *
 * A bucket is one pointer to a chain, and the links live in the elements. Hashes are not stored,
 * because recomputing one is cheaper than eight bytes in each of a million elements. The table
 * grows by linear hashing (Litwin, 1980): an insertion adds at most one bucket and splits one
 * chain, and a removal drops at most two buckets. So no operation rehashes the whole table, and
 * memory follows the count in both directions: 8 to 16 bytes per element, except in tiny tables.
 *
 * The hash is keyed with a secret from the caller, so that a client cannot choose keys that
 * collide. No result depends on that secret, because the table cannot be iterated. */
#ifndef FSM_TABLES_KEY_INDEX_H_
#define FSM_TABLES_KEY_INDEX_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/hash.h"
#include "fsm/base/slice.h"

struct key_index_node {
    struct key_index_node *next; /* next element in the same bucket */
};

/* Returns the key of an element. The key must not change while the element is in the index. */
typedef struct slice (*key_index_key_cb)(const struct key_index_node *node);

struct key_index_bucket {
    struct key_index_node *first; /* first element of the bucket's chain, or NULL; not owned */
};

struct key_index {
    /* The buckets, allocated in blocks (segments). The index owns the blocks and this array. */
    struct key_index_bucket **segments;
    size_t segment_cap;
    size_t bucket_count;
    size_t count;
    struct hash_key hash_key;
    key_index_key_cb key_of;
};

/* Initializes an empty index. Nothing is allocated before the first insertion. */
void key_index_init(struct key_index *index, const struct hash_key *hash_key,
                    key_index_key_cb key_of);
void key_index_deinit(struct key_index *index);

static inline uint64_t key_index_hash(const struct key_index *index, struct slice key)
{
    return hash64_keyed(&index->hash_key, key.base, key.len);
}

/* Inserts an element. No element with the same key may be in the index. No CHECK: it would compare
 * keys along the chain, and lease_add has checked the key in key_order_insert. */
void key_index_insert(struct key_index *index, struct key_index_node *node);
/* Removes an element, which must be in the index (CHECK). */
void key_index_remove(struct key_index *index, struct key_index_node *node);

/* Inserts `count` elements into a new, empty index. Faster than single insertions, because no
 * element is rehashed and the cache misses overlap. */
void key_index_fill(struct key_index *index, struct key_index_node *const *nodes, size_t count);

/* Returns the first element in the bucket for this hash, or NULL. To find a key, the caller follows
 * `next` and compares keys. */
struct key_index_node *key_index_chain(const struct key_index *index, uint64_t hash);

/* Prefetches the bucket for this hash, so that the cache misses of a batch of lookups overlap. */
void key_index_prefetch(const struct key_index *index, uint64_t hash);

/* Returns the number of bytes that the index has allocated. */
size_t key_index_memory(const struct key_index *index);

/* Returns true if every element is in the bucket for its hash and the count is right. For tests and
 * invariants. */
bool key_index_consistent(const struct key_index *index);

#endif
