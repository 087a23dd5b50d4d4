/* The permits on a key, or the tickets in its queue: a set that is ordered by age and keeps sums.
 *
 * Each element has a number, a weight, a limit and an expiry. Every node of the tree also stores
 * the sum of its subtree (Cormen et al., Introduction to Algorithms, "Augmenting Data Structures").
 * So the sum of all elements older than a given one costs O(log n), as does every change. */
#ifndef FSM_TABLES_TALLY_H_
#define FSM_TABLES_TALLY_H_

#include "fsm/base/tree.h"

/* What some elements amount to: their count, the sum of their weights, their smallest limit and
 * their earliest expiry. Without elements, the limit is PERMIT_ALL and the expiry EXPIRY_NEVER. */
struct tally_sum {
    uint64_t count;
    uint64_t weight;
    uint64_t limit;
    uint64_t expiry_ms;
};

struct tally_node {
    struct tree_node node;
    uint8_t key[8];  /* the number in big-endian order, by which the tree sorts */
    uint64_t number; /* unique in the tally; a smaller number is older */
    struct tally_sum own;
    struct tally_sum subtree;
};

/* A tally that is all zero is empty. */
struct tally {
    struct tree tree;
};

struct tally_sum tally_sum_empty(void);
struct tally_sum tally_sum_add(struct tally_sum a, struct tally_sum b);

/* Inserts a node whose `number` and `own` the caller has set. */
void tally_insert(struct tally *tally, struct tally_node *node);
void tally_remove(struct tally *tally, struct tally_node *node);
void tally_set_expiry(struct tally_node *node, uint64_t expiry_ms);

/* Return the sum of all elements, and of those with a number less than `number`. */
struct tally_sum tally_total(const struct tally *tally);
struct tally_sum tally_before(const struct tally *tally, uint64_t number);

/* Iterate from the oldest element whose number is greater than `number`. NULL is the end. */
struct tally_node *tally_after(const struct tally *tally, uint64_t number);
struct tally_node *tally_next(const struct tally_node *node);

bool tally_contains(const struct tally *tally, uint64_t number);

/* Returns the oldest element whose expiry is less than `now_ms`, or NULL. */
struct tally_node *tally_first_expired(const struct tally *tally, uint64_t now_ms);

/* Returns true if the tree and all sums are right. For tests and invariants. */
bool tally_consistent(const struct tally *tally);

#endif
