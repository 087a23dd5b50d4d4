/* Elements in the order of their keys, for tables of millions: about 13 bytes per element, none of
 * them inside it, where a tree node takes 48.
 *
 * Pointers to the elements stand in sorted runs of up to 64, and a tree finds the run of a key. A
 * walk knows the next elements before it has read the present one, and asks for their memory ahead.
 * Where runs begin depends on the history of changes; nothing that can be seen does. */
#ifndef FSM_KEY_ORDER_H_
#define FSM_KEY_ORDER_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"

/* The key of an element; it stays the same while the element is in the order. */
typedef struct slice (*key_order_key_cb)(const void *element);

struct key_order {
    struct tree bounds; /* runs by the smallest key that they may hold */
    struct list runs;   /* ascending, each owned */
    size_t count;
    size_t memory_len; /* bytes that are allocated */
    key_order_key_cb key_of;
};

/* A place in the order; valid until the order changes. */
struct key_order_walk {
    const struct list *head;
    const struct list *run;
    size_t idx;
};

/* Nothing is allocated before the first insertion. Elements are borrowed. */
void key_order_init(struct key_order *order, key_order_key_cb key_of);
void key_order_deinit(struct key_order *order);

/* Its key must not be there yet (CHECK). O(1) for a key larger than all others. */
void key_order_insert(struct key_order *order, void *element);
/* It must be there (CHECK). */
void key_order_remove(struct key_order *order, const void *element);

/* A walk from the smallest key that is at least `key`, or more than it. */
struct key_order_walk key_order_from(const struct key_order *order, struct slice key);
struct key_order_walk key_order_after(const struct key_order *order, struct slice key);

static inline struct key_order_walk key_order_all(const struct key_order *order)
{
    return (struct key_order_walk){.head = &order->runs, .run = order->runs.next};
}

/* The next element of the walk, or NULL behind the last. */
void *key_order_next(struct key_order_walk *walk);

/* True when order, bounds and counts are right. For tests and invariants. */
bool key_order_consistent(const struct key_order *order);

#endif
