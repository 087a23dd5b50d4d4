/* Replaces malloc() for the code under search, so that a copy of some bytes is a copy of all its
 * objects. A copy is always loaded at the same address, and its pointers stay valid. */
#ifndef TESTS_SEARCH_ROUTER_ARENA_H_
#define TESTS_SEARCH_ROUTER_ARENA_H_

#include <stddef.h>
#include <stdint.h>

/* Leaves the bytes from `begin` to `end` out of all copies, which makes a search several times
 * faster. They must stay zero. Call this in the order of the addresses, before the first copy. */
void arena_omit(const void *begin, const void *end);

/* Copies the arena, and returns the number of bytes. */
size_t arena_save(uint8_t *out_bytes);
void arena_load(const uint8_t *bytes);

#endif
