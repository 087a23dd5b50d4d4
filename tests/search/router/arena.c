/* Implements arena.h. The linker's --wrap sends the calls of malloc() and its kin here.
 *
 * A freed block is used again only for the same length. So an object that is destroyed and created
 * again gets its old address, if no other has that length. */
#include "tests/search/router/arena.h"

#include <string.h>

#include "fsm/base/check.h"
#include "tests/search/search.h"

#define ALIGNMENT  16u
#define LIST_COUNT 61u /* a prime, so that the lengths spread over the lists */
#define GAPS_MAX   4u

struct block {
    alignas(ALIGNMENT) size_t len; /* of the bytes that follow */
    struct block *next_free;
};

static struct {
    size_t used_len;
    struct block *free_lists[LIST_COUNT];
    alignas(ALIGNMENT) uint8_t bytes[SEARCH_STATE_LEN_MAX / 2];
} arena;

static struct {
    size_t begin; /* Both count from the start of `arena`. */
    size_t end;
} gaps[GAPS_MAX];
static unsigned gap_count;

void *arena_malloc(size_t len) __asm__("__wrap_malloc");
void *arena_calloc(size_t count, size_t len) __asm__("__wrap_calloc");
void *arena_realloc(void *old, size_t len) __asm__("__wrap_realloc");
void arena_free(void *bytes) __asm__("__wrap_free");

static size_t offset_of(const void *address)
{
    return (size_t)((const uint8_t *)address - (const uint8_t *)&arena);
}

void arena_omit(const void *begin, const void *end)
{
    CHECK(gap_count < GAPS_MAX && (gap_count == 0 || gaps[gap_count - 1].end <= offset_of(begin)));
    gaps[gap_count].begin = offset_of(begin);
    gaps[gap_count++].end = offset_of(end);
}

size_t arena_save(uint8_t *out_bytes)
{
    size_t len = 0;
    for (unsigned idx = 0; idx <= gap_count; idx++) {
        size_t begin = idx > 0 ? gaps[idx - 1].end : 0;
        size_t end = idx < gap_count ? gaps[idx].begin : offset_of(arena.bytes) + arena.used_len;
        memcpy(out_bytes + len, (const uint8_t *)&arena + begin, end - begin);
        len += end - begin;
    }
    return len;
}

void arena_load(const uint8_t *bytes)
{
    memcpy(&arena.used_len, bytes, sizeof arena.used_len);
    for (unsigned idx = 0; idx <= gap_count; idx++) {
        size_t begin = idx > 0 ? gaps[idx - 1].end : 0;
        size_t end = idx < gap_count ? gaps[idx].begin : offset_of(arena.bytes) + arena.used_len;
        memcpy((uint8_t *)&arena + begin, bytes, end - begin);
        bytes += end - begin;
    }
}

void *arena_malloc(size_t len)
{
    len = (len + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    struct block **link = &arena.free_lists[len % LIST_COUNT];
    while (*link != nullptr && (*link)->len != len) {
        link = &(*link)->next_free;
    }
    struct block *block = *link;
    if (block != nullptr) {
        *link = block->next_free;
        return block + 1;
    }
    block = (void *)(arena.bytes + arena.used_len);
    arena.used_len += sizeof *block + len;
    CHECK(arena.used_len <= sizeof arena.bytes);
    block->len = len;
    return block + 1;
}

void *arena_calloc(size_t count, size_t len)
{
    return memset(arena_malloc(count * len), 0, count * len);
}

void *arena_realloc(void *old, size_t len)
{
    void *bytes = arena_malloc(len);
    if (old != nullptr) {
        size_t old_len = ((struct block *)old - 1)->len;
        memcpy(bytes, old, old_len < len ? old_len : len);
        arena_free(old);
    }
    return bytes;
}

void arena_free(void *bytes)
{
    if (bytes != nullptr) {
        struct block *block = (struct block *)bytes - 1;
        block->next_free = arena.free_lists[block->len % LIST_COUNT];
        arena.free_lists[block->len % LIST_COUNT] = block;
    }
}
