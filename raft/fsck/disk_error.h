/* What the data directory and its check share: what is said of a file, and numbers as files have
 * them. Defined in disk_files.c. */
#ifndef RAFT_FSCK_DISK_ERROR_H_
#define RAFT_FSCK_DISK_ERROR_H_

#include <stdint.h>

#include "raft/fsck/fsck.h"

__attribute__((format(printf, 2, 3))) void disk_say(struct disk_detail *detail, const char *format,
                                                    ...);

/* Say what could not be done to which file, with errno; STATUS_IO, or STATUS_DISK_FULL. */
enum status disk_failed(struct disk_detail *detail, const char *what, const char *name);

/* Little-endian numbers. */
static inline uint32_t disk_u32(const uint8_t *at)
{
    return (uint32_t)at[0] | (uint32_t)at[1] << 8 | (uint32_t)at[2] << 16 | (uint32_t)at[3] << 24;
}

static inline uint64_t disk_u64(const uint8_t *at)
{
    return (uint64_t)disk_u32(at) | (uint64_t)disk_u32(at + 4) << 32;
}

#endif
