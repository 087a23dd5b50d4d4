/* A priority queue of elements ordered by a cluster time. The caller defines the order of ties.
 *
 * It is a heap whose array holds the times, so that a renewal in a large table touches few cache
 * lines. Where all replicas must get the same result, the order of ties is total: leases and
 * tombstones are ordered by (time, namespace, key). */
#ifndef FSM_TABLES_EXPIRY_H_
#define FSM_TABLES_EXPIRY_H_

#include <stddef.h>
#include <stdint.h>

#define EXPIRY_NOWHERE UINT32_MAX
#define EXPIRY_NEVER   UINT64_MAX

struct expiry_node {
    uint32_t idx; /* position in the heap; EXPIRY_NOWHERE while in no queue */
};

/* Breaks the tie between two elements with the same time. Returns true if `a` comes before `b`. */
typedef bool (*expiry_before_cb)(const struct expiry_node *a, const struct expiry_node *b);

struct expiry_entry {
    uint64_t at_ms;
    uint64_t rank;
    struct expiry_node *node; /* the queued element, which the queue does not own */
};

struct expiry {
    struct expiry_entry *entries; /* the heap's array, which the queue owns */
    size_t count;
    size_t cap;
    expiry_before_cb before;
};

void expiry_init(struct expiry *expiry, expiry_before_cb before);
void expiry_deinit(struct expiry *expiry);

static inline void expiry_node_init(struct expiry_node *node)
{
    node->idx = EXPIRY_NOWHERE;
}

static inline bool expiry_contains(const struct expiry_node *node)
{
    return node->idx != EXPIRY_NOWHERE;
}

void expiry_insert(struct expiry *expiry, struct expiry_node *node, uint64_t at_ms);
/* Like expiry_insert, with a rank that breaks ties cheaply: of two elements with the same time, the
 * lower rank comes first. The `before` callback, which has to read the elements, is called only if
 * the ranks are equal. Its order must agree with that of the ranks. No CHECK: that would read the
 * elements after all. */
void expiry_insert_ranked(struct expiry *expiry, struct expiry_node *node, uint64_t at_ms,
                          uint64_t rank);
void expiry_remove(struct expiry *expiry, struct expiry_node *node);
void expiry_move(struct expiry *expiry, struct expiry_node *node, uint64_t at_ms);

/* To change the times of many elements, call expiry_set for each, then expiry_reorder once, which
 * is O(count). No other function may be called on the queue in between. No CHECK: that takes
 * O(count); see expiry_consistent. */
void expiry_set(struct expiry *expiry, struct expiry_node *node, uint64_t at_ms);
void expiry_reorder(struct expiry *expiry);

/* Return the earliest element and its time, or NULL and EXPIRY_NEVER if the queue is empty. */
struct expiry_node *expiry_first(const struct expiry *expiry);
uint64_t expiry_first_ms(const struct expiry *expiry);

/* expiry_visit_due calls this for every element whose time is less than `now_ms`, in no particular
 * order. Return false to stop. The cost depends on the number of such elements, not on the size of
 * the queue. */
typedef bool (*expiry_visit_cb)(void *ctx, struct expiry_node *node);
void expiry_visit_due(const struct expiry *expiry, uint64_t now_ms, expiry_visit_cb cb, void *ctx);

/* Returns true if the heap order and every node's index are correct. For tests and invariants. */
bool expiry_consistent(const struct expiry *expiry);

#endif
