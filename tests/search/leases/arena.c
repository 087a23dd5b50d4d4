/* Each block follows a header with its length, which realloc() needs. */
#include "tests/search/leases/arena.h"

#include <string.h>

#include "fsm/base/check.h"
#include "tests/search/search.h"

#define ALIGNMENT ((size_t)16)

static alignas(ALIGNMENT) uint8_t arena[SEARCH_STATE_LEN_MAX];
static size_t arena_len;

size_t arena_save(uint8_t *out_bytes)
{
    memcpy(out_bytes, arena, arena_len);
    return arena_len;
}

void arena_load(const uint8_t *bytes, size_t len)
{
    memcpy(arena, bytes, len);
    arena_len = len;
}

void *__wrap_malloc(size_t len)
{
    uint8_t *header = arena + arena_len;
    arena_len += ALIGNMENT + (len + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    CHECK(arena_len <= sizeof arena);
    memcpy(header, &len, sizeof len);
    return header + ALIGNMENT;
}

void *__wrap_calloc(size_t count, size_t len)
{
    return memset(__wrap_malloc(count * len), 0, count * len);
}

void *__wrap_realloc(void *old, size_t len)
{
    void *block = __wrap_malloc(len);
    if (old != nullptr) {
        size_t old_len;
        memcpy(&old_len, (uint8_t *)old - ALIGNMENT, sizeof old_len);
        memcpy(block, old, old_len < len ? old_len : len);
    }
    return block;
}

void __wrap_free(void *)
{
}
