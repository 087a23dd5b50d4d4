/* Intrusive balanced tree (AVL), ordered by byte-string keys.
 *
 * The links live in the element, and so do the bytes that order it: linking never allocates, and
 * the bytes must not move while the element is in the tree. A copy of the first eight bytes stands
 * in the node, so that most steps of a search touch nothing else of an element. */
#ifndef FSM_BASE_TREE_H_
#define FSM_BASE_TREE_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/slice.h"

struct tree_node {
    struct tree_node *parent;
    struct tree_node *left;
    struct tree_node *right;
    const uint8_t *key; /* the sort key; its bytes belong to the element that embeds this node */
    uint64_t prefix;    /* the key's first eight bytes, big-endian, padded with zeros */
    uint32_t key_len;
    uint32_t height; /* height of the subtree rooted here; 0 if the node is in no tree */
};

struct tree {
    struct tree_node *root;
    size_t count;
};

void tree_init(struct tree *tree);

/* Inserts the node with this key, which must not be in the tree yet (CHECK). */
void tree_insert(struct tree *tree, struct tree_node *node, struct slice key);
void tree_remove(struct tree *tree, struct tree_node *node);

/* The node with exactly this key, or NULL. */
struct tree_node *tree_find(const struct tree *tree, struct slice key);

/* Return the first node whose key is >= `key` (from) or > `key` (after), or NULL if there is
 * none. */
struct tree_node *tree_find_from(const struct tree *tree, struct slice key);
struct tree_node *tree_find_after(const struct tree *tree, struct slice key);

/* Iterate over the nodes in key order. Both return NULL if there is no further node. */
struct tree_node *tree_first(const struct tree *tree);
struct tree_node *tree_next(const struct tree_node *node);

static inline struct slice tree_key(const struct tree_node *node)
{
    return slice_from(node->key, node->key_len);
}

/* Returns true if the key of `a` sorts before that of `b`. Reads the keys only if the cached
 * prefixes are equal. */
static inline bool tree_node_before(const struct tree_node *a, const struct tree_node *b)
{
    return a->prefix != b->prefix ? a->prefix < b->prefix
                                  : slice_compare(tree_key(a), tree_key(b)) < 0;
}

/* Returns the key's first eight bytes as a big-endian number, padded with zeros. If the prefixes of
 * two keys differ, they compare as the keys do. */
uint64_t tree_prefix(struct slice key);

/* Returns true if the tree's order, balance, links and count are right. For tests and
 * invariants. */
bool tree_consistent(const struct tree *tree);

#endif
