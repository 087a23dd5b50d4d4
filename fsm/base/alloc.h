/* Allocation that cannot fail: the process ends when memory runs out. A replica that skipped part
 * of an entry would differ from the others, and most callers could do nothing better. Code that
 * must report NO_MEMORY calls the C library itself. */
#ifndef FSM_BASE_ALLOC_H_
#define FSM_BASE_ALLOC_H_

#include <stdlib.h>

#include "fsm/base/check.h"

static inline void *xmalloc(size_t len)
{
    void *allocated = malloc(len);
    CHECK(allocated != nullptr);
    return allocated;
}

static inline void *xcalloc(size_t count, size_t item_len)
{
    void *allocated = calloc(count, item_len);
    CHECK(allocated != nullptr);
    return allocated;
}

static inline void *xrealloc(void *memory, size_t len)
{
    void *allocated = realloc(memory, len);
    CHECK(allocated != nullptr);
    return allocated;
}

#endif
