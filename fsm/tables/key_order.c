/* A run holds the keys from its bound up to that of the next run; the first run's bound is the
 * empty key. A full run is split in half, and two neighbours that together fill half a run are
 * joined. No run is empty. */
#include "fsm/tables/key_order.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"

/* Most elements in a run (a block of consecutive elements): its pointers fill eight cache lines. */
#define RUN_COUNT_MAX 64u

/* A walk prefetches AHEAD_COUNT elements ahead, and AHEAD_LINES cache lines of each, which covers a
 * lease with a key of 40 bytes. */
#define AHEAD_COUNT    8u
#define AHEAD_LINES    3u
#define CACHE_LINE_LEN 64u

struct run {
    struct tree_node node; /* entry in the tree of these blocks, by lowest allowed key */
    struct list link;      /* link in the list of these blocks, in key order */
    size_t count;
    void *elements[RUN_COUNT_MAX];
    uint8_t bound[];
};

static struct run *run_at(const struct key_order *order, struct list *link);
static struct run *run_of(const struct key_order *order, struct slice key);
static size_t run_search(const struct key_order *order, const struct run *run, struct slice key);
static struct run *run_create(struct key_order *order, struct list *before, struct slice bound);
static void run_destroy(struct key_order *order, struct run *run);
static void run_append(struct key_order *order, struct run *last, void *element);
static void run_move_tail(struct run *from, size_t idx, struct run *to);
static bool runs_join(struct key_order *order, struct run *left, struct run *right);
static void prefetch_element(const void *element);

void key_order_init(struct key_order *order, key_order_key_cb key_of)
{
    *order = (struct key_order){.key_of = key_of};
    list_init(&order->runs);
}

void key_order_deinit(struct key_order *order)
{
    struct list *link;
    while ((link = list_pop(&order->runs)) != nullptr) {
        free(run_at(order, link));
    }
    key_order_init(order, order->key_of);
}

void key_order_insert(struct key_order *order, void *element)
{
    struct slice key = order->key_of(element);
    struct run *last = run_at(order, order->runs.prev);
    order->count++;
    if (last == nullptr || slice_compare(order->key_of(last->elements[last->count - 1]), key) < 0) {
        run_append(order, last, element);
        return;
    }
    struct run *run = run_of(order, key);
    size_t idx = run_search(order, run, key);
    CHECK(idx == run->count || !slice_equal(order->key_of(run->elements[idx]), key));
    if (run->count == RUN_COUNT_MAX) {
        const size_t half = RUN_COUNT_MAX / 2;
        struct run *upper = run_create(order, &run->link, order->key_of(run->elements[half]));
        run_move_tail(run, half, upper);
        if (idx > half) {
            run = upper;
            idx -= half;
        }
    }
    memmove(&run->elements[idx + 1], &run->elements[idx], (run->count - idx) * sizeof(void *));
    run->elements[idx] = element;
    run->count++;
}

/* Within its run (block of consecutive elements) the element is found by address, which avoids
 * reading the other elements' keys. */
void key_order_remove(struct key_order *order, const void *element)
{
    CHECK(order->count > 0);
    struct run *run = run_of(order, order->key_of(element));
    size_t idx = 0;
    while (idx < run->count && run->elements[idx] != element) {
        idx++;
    }
    CHECK(idx < run->count);
    run->count--;
    memmove(&run->elements[idx], &run->elements[idx + 1], (run->count - idx) * sizeof(void *));
    if (--order->count == 0) {
        run_destroy(order, run);
    } else if (run->count < RUN_COUNT_MAX / 2 &&
               !runs_join(order, run_at(order, run->link.prev), run)) {
        (void)runs_join(order, run, run_at(order, run->link.next));
    }
}

struct key_order_walk key_order_from(const struct key_order *order, struct slice key)
{
    struct key_order_walk walk = key_order_all(order);
    if (order->count > 0) {
        const struct run *run = run_of(order, key);
        walk.run = &run->link;
        walk.idx = run_search(order, run, key);
    }
    return walk;
}

struct key_order_walk key_order_after(const struct key_order *order, struct slice key)
{
    struct key_order_walk from = key_order_from(order, key);
    struct key_order_walk behind = from;
    const void *first = key_order_next(&behind);
    return first != nullptr && slice_equal(order->key_of(first), key) ? behind : from;
}

void *key_order_next(struct key_order_walk *walk)
{
    for (; walk->run != walk->head; walk->run = walk->run->next, walk->idx = 0) {
        const struct run *run = CONTAINER_OF_CONST(walk->run, struct run, link);
        if (walk->idx == run->count) {
            continue;
        }
        size_t ahead = walk->idx == 0 ? 0 : walk->idx + AHEAD_COUNT;
        for (; ahead <= walk->idx + AHEAD_COUNT && ahead < run->count; ahead++) {
            prefetch_element(run->elements[ahead]);
        }
        return run->elements[walk->idx++];
    }
    return nullptr;
}

bool key_order_consistent(const struct key_order *order)
{
    if (!tree_consistent(&order->bounds)) {
        return false;
    }
    size_t count = 0;
    struct slice before = {0};
    const struct tree_node *node = tree_first(&order->bounds);
    for (const struct run *run = run_at(order, order->runs.next); run != nullptr;
         run = run_at(order, run->link.next), node = tree_next(node)) {
        if (node != &run->node || run->count == 0 || run->count > RUN_COUNT_MAX) {
            return false;
        }
        struct slice bound = tree_key(node);
        if ((count == 0 ? bound.len != 0 : slice_compare(before, bound) >= 0) ||
            slice_compare(bound, order->key_of(run->elements[0])) > 0) {
            return false;
        }
        for (size_t idx = 0; idx < run->count; idx++, count++) {
            struct slice key = order->key_of(run->elements[idx]);
            if (idx > 0 && slice_compare(before, key) >= 0) {
                return false;
            }
            before = key;
        }
    }
    return node == nullptr && count == order->count;
}

/* Returns the run (block of elements) that embeds `link`, or NULL if `link` is the head of the
 * list. */
static struct run *run_at(const struct key_order *order, struct list *link)
{
    return link == &order->runs ? nullptr : CONTAINER_OF(link, struct run, link);
}

/* Returns the run (block of consecutive elements) in which the key belongs: the last one whose
 * lower bound is not greater than the key. */
static struct run *run_of(const struct key_order *order, struct slice key)
{
    struct tree_node *node = tree_find_after(&order->bounds, key);
    const struct list *next =
        node == nullptr ? &order->runs : &CONTAINER_OF(node, struct run, node)->link;
    CHECK(next->prev != &order->runs);
    return CONTAINER_OF(next->prev, struct run, link);
}

/* Returns the index of the first element in the run (a sorted block) whose key is at least
 * `key`. */
static size_t run_search(const struct key_order *order, const struct run *run, struct slice key)
{
    size_t low = 0;
    size_t high = run->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        prefetch_element(run->elements[(low + middle) / 2]); /* one of these comes next */
        prefetch_element(run->elements[(middle + high) / 2]);
        if (slice_compare(order->key_of(run->elements[middle]), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Creates an empty run (block of elements) for the keys from `bound` up, and links it after
 * `before`. */
static struct run *run_create(struct key_order *order, struct list *before, struct slice bound)
{
    struct run *run = xmalloc(sizeof *run + bound.len);
    run->count = 0;
    if (bound.len > 0) {
        memcpy(run->bound, bound.base, bound.len);
    }
    tree_insert(&order->bounds, &run->node, slice_from(run->bound, bound.len));
    list_init(&run->link);
    list_prepend(before, &run->link);
    order->memory_len += sizeof *run + bound.len;
    return run;
}

static void run_destroy(struct key_order *order, struct run *run)
{
    CHECK(run->count == 0);
    order->memory_len -= sizeof *run + tree_key(&run->node).len;
    tree_remove(&order->bounds, &run->node);
    list_remove(&run->link);
    free(run);
}

/* Appends an element whose key is the largest. If the last run (block of elements) is full, starts
 * a new one instead of splitting it, so that ascending insertions, as from a snapshot, leave every
 * run full. */
static void run_append(struct key_order *order, struct run *last, void *element)
{
    if (last == nullptr) {
        last = run_create(order, &order->runs, slice_from(nullptr, 0));
    } else if (last->count == RUN_COUNT_MAX) {
        last = run_create(order, &last->link, order->key_of(element));
    }
    last->elements[last->count++] = element;
}

static void run_move_tail(struct run *from, size_t idx, struct run *to)
{
    size_t count = from->count - idx;
    CHECK(to->count + count <= RUN_COUNT_MAX);
    memcpy(&to->elements[to->count], &from->elements[idx], count * sizeof(void *));
    to->count += count;
    from->count = idx;
}

/* Merges two adjacent runs (blocks of elements) if one is empty or together they fill at most half
 * a run. Returns true if it did. Either may be NULL. */
static bool runs_join(struct key_order *order, struct run *left, struct run *right)
{
    if (left == nullptr || right == nullptr ||
        (left->count > 0 && right->count > 0 && left->count + right->count > RUN_COUNT_MAX / 2)) {
        return false;
    }
    run_move_tail(right, 0, left);
    run_destroy(order, right);
    return true;
}

static void prefetch_element(const void *element)
{
    for (size_t line = 0; line < AHEAD_LINES; line++) {
        __builtin_prefetch((const void *)((uintptr_t)element + line * CACHE_LINE_LEN));
    }
}
