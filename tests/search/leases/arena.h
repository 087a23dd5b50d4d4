/* The heap of the search. The linker sends malloc() and its kin here, so that the state machine is
 * saved and loaded by copying one block. Nothing is freed: a load drops what a step has
 * allocated. */
#ifndef TESTS_SEARCH_LEASES_ARENA_H_
#define TESTS_SEARCH_LEASES_ARENA_H_

#include <stddef.h>
#include <stdint.h>

size_t arena_save(uint8_t *out_bytes);
void arena_load(const uint8_t *bytes, size_t len);

void *__wrap_malloc(size_t len);
void *__wrap_calloc(size_t count, size_t len);
void *__wrap_realloc(void *old, size_t len);
void __wrap_free(void *block);

#endif
