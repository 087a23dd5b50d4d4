/* Elements by the hash of their key: finding one costs two or three cache misses, however many
 * there are. It stands beside an ordered tree, which it relieves of exact searches only.
 *
 * A bucket is one pointer to a chain, and the links live in the elements. Hashes are not stored:
 * computing one again is cheaper than eight bytes in each of a million elements. Growth is
 * by linear hashing (Litwin, 1980): one insertion adds at most one bucket and moves the chain of
 * one other, one removal takes at most two away. No operation moves a share of the table, and
 * memory follows the count in both directions: 8 to 16 bytes per element, once there are some.
 *
 * The hash is keyed, so that nobody who chooses keys can choose chains. The key of the hash is the
 * caller's; nothing that can be seen depends on it: there is no iteration, and a search for a key
 * has one answer. */
#ifndef FSM_KEY_INDEX_H_
#define FSM_KEY_INDEX_H_

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "fsm/base/hash.h"
#include "fsm/base/slice.h"

struct key_index_node {
    struct key_index_node *next; /* in its bucket's chain */
};

/* The key of an element; it stays the same while the element is in the index. */
typedef struct slice (*key_index_key_cb)(const struct key_index_node *node);

struct key_index_bucket {
    struct key_index_node *first; /* borrowed */
};

struct key_index {
    struct key_index_bucket **segments; /* owned, each owned */
    size_t segment_cap;
    size_t bucket_count;
    size_t count;
    struct hash_key hash_key;
    key_index_key_cb key_of;
};

/* Nothing is allocated before the first insertion. */
void key_index_init(struct key_index *index, const struct hash_key *hash_key,
                    key_index_key_cb key_of);
void key_index_deinit(struct key_index *index);

static inline uint64_t key_index_hash(const struct key_index *index, struct slice key)
{
    return hash64_keyed(&index->hash_key, key.base, key.len);
}

/* Its key must not be there yet. */
void key_index_insert(struct key_index *index, struct key_index_node *node);
/* It must be there (CHECK). */
void key_index_remove(struct key_index *index, struct key_index_node *node);

/* Into an empty index, all at once: no element is moved again, and cache misses overlap. */
void key_index_fill(struct key_index *index, struct key_index_node *const *nodes, size_t count);

/* The first element of the chain in which a key with this hash stands, or NULL. The caller follows
 * `next` and compares keys. */
struct key_index_node *key_index_chain(const struct key_index *index, uint64_t hash);

/* For many searches at once, whose cache misses can then overlap: asks for the memory of the
 * bucket. */
void key_index_prefetch(const struct key_index *index, uint64_t hash);

/* Bytes that are allocated. */
size_t key_index_memory(const struct key_index *index);

/* True when every element stands where it is searched for and the count is right. For tests and
 * invariants. */
bool key_index_consistent(const struct key_index *index);

#endif
