/* The checksum of libraft's files: CRC-32 of polynomial 0x04C11DB7, high bit first, no inversions.
 *
 * libraft computes it byte by byte, which was a seventh of what a follower does under load. The
 * linker puts crc32_raft in its place (`--wrap`, CMakeLists.txt), so that one function serves what
 * libraft writes and what raft/fsck reads. */
#ifndef RAFT_WRAP_CRC32_H_
#define RAFT_WRAP_CRC32_H_

#include <stddef.h>
#include <stdint.h>

/* Returns libraft's CRC-32 of `len` bytes, continued from `crc`. Pass 0 to start a new checksum. */
uint32_t crc32_raft(uint32_t crc, const uint8_t *bytes, size_t len);

#endif
