/* The tree knows nothing of the sums. Its rotations change only the subtrees of the nodes between
 * the place of a change and the root, and of their children, so one walk up repairs all sums. */
#include "fsm/tables/tally.h"

#include "fsm/base/list.h"
#include "fsm/codec/types.h"
#include "fsm/tables/expiry.h"

/* Sums of weights stop here. It is far above every limit, and two such sums do not overflow. */
#define WEIGHT_SUM_MAX (1ull << 62)

static struct tally_node *element_of(struct tree_node *node);
static struct tally_sum subtree_of(struct tree_node *node);
static struct tally_sum compute_subtree(const struct tally_node *element);
static void refresh(struct tree_node *node);
static void refresh_upwards(struct tree_node *node);
static struct slice write_key(uint64_t number, uint8_t *out_key);

struct tally_sum tally_sum_empty(void)
{
    return (struct tally_sum){.limit = PERMIT_ALL, .expiry_ms = EXPIRY_NEVER};
}

struct tally_sum tally_sum_add(struct tally_sum a, struct tally_sum b)
{
    return (struct tally_sum){
        .count = a.count + b.count,
        .weight = min_u64(a.weight + b.weight, WEIGHT_SUM_MAX),
        .limit = min_u64(a.limit, b.limit),
        .expiry_ms = min_u64(a.expiry_ms, b.expiry_ms),
    };
}

void tally_insert(struct tally *tally, struct tally_node *node)
{
    CHECK(node->own.count == 1 && node->own.weight <= PERMIT_ALL);
    tree_insert(&tally->tree, &node->node, write_key(node->number, node->key));
    refresh_upwards(&node->node);
}

/* The lowest node that loses a descendant is the parent. But a node with two children is replaced
 * by its successor, and then it is the successor's old parent, or else the successor itself. */
void tally_remove(struct tally *tally, struct tally_node *node)
{
    struct tree_node *lowest = node->node.parent;
    if (node->node.left != nullptr && node->node.right != nullptr) {
        struct tree_node *successor = tree_next(&node->node);
        lowest = successor->parent == &node->node ? successor : successor->parent;
    }
    tree_remove(&tally->tree, &node->node);
    refresh_upwards(lowest);
}

void tally_set_expiry(struct tally_node *node, uint64_t expiry_ms)
{
    node->own.expiry_ms = expiry_ms;
    for (struct tree_node *at = &node->node; at != nullptr; at = at->parent) {
        refresh(at);
    }
}

struct tally_sum tally_total(const struct tally *tally)
{
    return subtree_of(tally->tree.root);
}

struct tally_sum tally_before(const struct tally *tally, uint64_t number)
{
    struct tally_sum sum = tally_sum_empty();
    for (struct tree_node *node = tally->tree.root; node != nullptr;) {
        if (element_of(node)->number < number) {
            sum = tally_sum_add(sum, tally_sum_add(subtree_of(node->left), element_of(node)->own));
            node = node->right;
        } else {
            node = node->left;
        }
    }
    return sum;
}

struct tally_node *tally_after(const struct tally *tally, uint64_t number)
{
    uint8_t key[sizeof number];
    return element_of(tree_find_after(&tally->tree, write_key(number, key)));
}

struct tally_node *tally_next(const struct tally_node *node)
{
    return element_of(tree_next(&node->node));
}

bool tally_contains(const struct tally *tally, uint64_t number)
{
    uint8_t key[sizeof number];
    return tree_find(&tally->tree, write_key(number, key)) != nullptr;
}

struct tally_node *tally_first_expired(const struct tally *tally, uint64_t now_ms)
{
    struct tree_node *node = tally->tree.root;
    while (subtree_of(node).expiry_ms < now_ms) {
        if (subtree_of(node->left).expiry_ms < now_ms) {
            node = node->left;
        } else if (element_of(node)->own.expiry_ms < now_ms) {
            return element_of(node);
        } else {
            node = node->right;
        }
    }
    return nullptr;
}

bool tally_consistent(const struct tally *tally)
{
    for (struct tree_node *node = tree_first(&tally->tree); node != nullptr;
         node = tree_next(node)) {
        const struct tally_node *element = element_of(node);
        struct tally_sum sum = compute_subtree(element);
        if (node->prefix != element->number || memcmp(&sum, &element->subtree, sizeof sum) != 0) {
            return false;
        }
    }
    return tree_consistent(&tally->tree);
}

static struct tally_node *element_of(struct tree_node *node)
{
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct tally_node, node);
}

static struct tally_sum subtree_of(struct tree_node *node)
{
    return node == nullptr ? tally_sum_empty() : element_of(node)->subtree;
}

static struct tally_sum compute_subtree(const struct tally_node *element)
{
    return tally_sum_add(element->own, tally_sum_add(subtree_of(element->node.left),
                                                     subtree_of(element->node.right)));
}

static void refresh(struct tree_node *node)
{
    if (node != nullptr) {
        element_of(node)->subtree = compute_subtree(element_of(node));
    }
}

static void refresh_upwards(struct tree_node *node)
{
    for (const struct tree_node *done = nullptr; node != nullptr;
         done = node, node = node->parent) {
        refresh(node->left != done ? node->left : nullptr);
        refresh(node->right != done ? node->right : nullptr);
        refresh(node);
    }
}

static struct slice write_key(uint64_t number, uint8_t *out_key)
{
    for (unsigned i = 0; i < sizeof number; i++) {
        out_key[i] = (uint8_t)(number >> (56 - 8 * i));
    }
    return slice_from(out_key, sizeof number);
}
