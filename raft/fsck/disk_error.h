/* Error messages about the files of a data directory. */
#ifndef RAFT_FSCK_DISK_ERROR_H_
#define RAFT_FSCK_DISK_ERROR_H_

#include "raft/fsck/fsck.h"

[[gnu::format(printf, 2, 3)]] void disk_say(struct disk_detail *detail, const char *format, ...);

/* Writes "WHAT NAME: error" to `detail`, with the error taken from errno. Returns STATUS_DISK_FULL
 * for lack of space, otherwise STATUS_IO. */
enum status disk_failed(struct disk_detail *detail, const char *what, const char *name);

/* Stores in *out_exists whether the directory `dir_fd` has a file `name`. Only ENOENT means that it
 * has none; any other error is returned as by disk_failed(). */
[[nodiscard]] enum status disk_file_exists(int dir_fd, const char *name, bool *out_exists,
                                           struct disk_detail *detail);

#endif
