/* Blocks have sizes that are powers of two. They are cut from the start of the memory, and a freed
 * one waits in a list for the next request of its size. */
#include "node/lua/heap.h"

#include <stdint.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

#define ORDER_MIN 4u /* the smallest block has 16 bytes, which aligns all of them */
#define ORDERS    32u

struct heap_state {
    size_t used_len;
    void *free_lists[ORDERS]; /* a free block begins with the address of the next */
};

struct heap {
    uint8_t *memory;
    size_t len;
    struct heap_state state;
    struct heap_state saved;
    uint8_t *saved_memory;
};

static unsigned order_of(size_t len)
{
    unsigned order = ORDER_MIN;
    while (((size_t)1 << order) < len) {
        order++;
    }
    return order;
}

static void *allocate(struct heap *heap, unsigned order)
{
    struct heap_state *state = &heap->state;
    void *block = state->free_lists[order];
    if (block != nullptr) {
        state->free_lists[order] = *(void **)block;
    } else if (((size_t)1 << order) <= heap->len - state->used_len) {
        block = heap->memory + state->used_len;
        state->used_len += (size_t)1 << order;
    }
    return block;
}

struct heap *heap_create(size_t len)
{
    CHECK(order_of(len) < ORDERS);
    struct heap *heap = xcalloc(1, sizeof *heap);
    heap->memory = xcalloc(1, len);
    heap->len = len;
    return heap;
}

void *heap_resize(struct heap *heap, void *block, size_t old_len, size_t new_len)
{
    if (new_len > heap->len) {
        return nullptr;
    }
    unsigned old_order = order_of(old_len);
    unsigned new_order = order_of(new_len);
    if (block != nullptr && new_len > 0 && old_order == new_order) {
        return block;
    }
    void *moved = new_len > 0 ? allocate(heap, new_order) : nullptr;
    if (block == nullptr || (moved == nullptr && new_len > 0)) {
        return moved;
    }
    if (moved != nullptr) {
        memcpy(moved, block, old_len < new_len ? old_len : new_len);
    }
    *(void **)block = heap->state.free_lists[old_order];
    heap->state.free_lists[old_order] = block;
    return moved;
}

void heap_save(struct heap *heap)
{
    CHECK(heap->saved_memory == nullptr);
    heap->saved = heap->state;
    heap->saved_memory = xcalloc(1, heap->saved.used_len);
    memcpy(heap->saved_memory, heap->memory, heap->saved.used_len);
}

void heap_restore(struct heap *heap)
{
    heap->state = heap->saved;
    memcpy(heap->memory, heap->saved_memory, heap->saved.used_len);
}
