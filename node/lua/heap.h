/* Lua's memory: one block of fixed size, which can be put back as it was at an earlier time.
 *
 * Every script starts from the same saved heap. That takes a few microseconds, leaves nothing of
 * the previous script within its reach, and lets a script be abandoned at any instruction. */
#ifndef NODE_LUA_HEAP_H_
#define NODE_LUA_HEAP_H_

#include <stddef.h>

struct heap;

/* Creates a heap of `len` bytes, which lives as long as the process. */
struct heap *heap_create(size_t len);

/* Allocates, resizes or frees a block, as a lua_Alloc does. Returns NULL if there is no room. */
void *heap_resize(struct heap *heap, void *block, size_t old_len, size_t new_len);

/* heap_save() may be called once. heap_restore() brings back the blocks that existed then, with
 * their addresses and contents. */
void heap_save(struct heap *heap);
void heap_restore(struct heap *heap);

#endif
