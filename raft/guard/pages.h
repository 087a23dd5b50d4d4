/* Returns memory to the kernel that malloc would keep. */
#ifndef RAFT_GUARD_PAGES_H_
#define RAFT_GUARD_PAGES_H_

#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

#include "fsm/base/units.h"

/* Discards the whole pages within `len` bytes of a block that the caller is about to free. */
static inline void pages_discard(void *block, size_t len)
{
    size_t page_len = (size_t)sysconf(_SC_PAGESIZE);
    size_t skipped = page_len - (uintptr_t)block % page_len;
    size_t whole_len = sub_or_zero_u64(len, skipped) / page_len * page_len;
    if (whole_len > 0) {
        (void)madvise((uint8_t *)block + skipped, whole_len, MADV_DONTNEED);
    }
}

#endif
