/* A set of elements sorted by key, for tables of millions. It takes about 13 bytes per element,
 * none of them inside the element, where a tree node takes 48.
 *
 * Pointers to the elements are kept in sorted arrays ("runs") of up to 64, and a tree finds the run
 * for a key. A walk can therefore prefetch the next elements. The boundaries between runs depend on
 * the history of changes, but no result does. */
#ifndef FSM_TABLES_KEY_ORDER_H_
#define FSM_TABLES_KEY_ORDER_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"

/* Returns the key of an element. The key must not change while the element is in the set. */
typedef struct slice (*key_order_key_cb)(const void *element);

struct key_order {
    /* The runs (blocks of consecutive elements), indexed by the smallest key that each may hold. */
    struct tree bounds;
    /* The runs (blocks of consecutive elements) in key order. The set owns them. */
    struct list runs;
    size_t count;
    size_t memory_len; /* bytes that are allocated */
    key_order_key_cb key_of;
};

/* An iterator over the elements in key order. Any insertion or removal invalidates it. */
struct key_order_walk {
    const struct list *head;
    const struct list *run;
    size_t idx;
};

/* Initializes an empty set, without allocating. The set does not own its elements. */
void key_order_init(struct key_order *order, key_order_key_cb key_of);
void key_order_deinit(struct key_order *order);

/* Inserts an element, whose key must not be in the set yet (CHECK). O(1) if the key is larger than
 * all others. */
void key_order_insert(struct key_order *order, void *element);
/* Removes an element, which must be in the set (CHECK). */
void key_order_remove(struct key_order *order, const void *element);

/* Return an iterator that starts at the first key >= `key` (from), or > `key` (after). */
struct key_order_walk key_order_from(const struct key_order *order, struct slice key);
struct key_order_walk key_order_after(const struct key_order *order, struct slice key);

static inline struct key_order_walk key_order_all(const struct key_order *order)
{
    return (struct key_order_walk){.head = &order->runs, .run = order->runs.next};
}

/* Returns the next element and advances the iterator, or returns NULL at the end. */
void *key_order_next(struct key_order_walk *walk);

/* Returns true if the keys are sorted and each run (block of consecutive elements) has the right
 * lower bound and count. For tests and invariants. */
bool key_order_consistent(const struct key_order *order);

#endif
