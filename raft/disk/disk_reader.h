/* Reads an open file piece by piece in the thread pool, so that a snapshot can be sent without a
 * copy in memory. A mapping would block the event loop on a paused disk, and turn a read error into
 * SIGBUS. The file stays readable after it was removed. */
#ifndef RAFT_DISK_DISK_READER_H_
#define RAFT_DISK_DISK_READER_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/status.h"

#define DISK_READER_PIECE_LEN ((size_t)1024 * 1024)

struct disk;
struct disk_reader;

/* Creates a reader of the `len` bytes of the file `fd`, which it owns from now on. */
struct disk_reader *disk_reader_create(struct disk *disk, int fd, size_t len);

/* Closes the file in the thread pool, which disk_close() waits for. NULL is ignored. */
void disk_reader_destroy(struct disk_reader *reader);

/* Points *out_bytes at `len` bytes from `offset` on, which are valid until the next call. They must
 * lie within the file and fit a piece (CHECK). Returns STATUS_BUSY while they are being read; the
 * end of that read wakes the loop. Returns STATUS_IO once a read has failed. */
[[nodiscard]] enum status disk_reader_get(struct disk_reader *reader, size_t offset, size_t len,
                                          const uint8_t **out_bytes);

/* Reads exactly `len` bytes at `offset` on the calling thread. Returns 0 or an errno. */
int disk_read_all(int fd, uint8_t *out_bytes, size_t len, size_t offset);

#endif
