/* Error messages about the files of a data directory. */
#ifndef RAFT_FSCK_DISK_ERROR_H_
#define RAFT_FSCK_DISK_ERROR_H_

#include "raft/fsck/fsck.h"

__attribute__((format(printf, 2, 3))) void disk_say(struct disk_detail *detail, const char *format,
                                                    ...);

/* Say what could not be done to which file, with errno; STATUS_IO, or STATUS_DISK_FULL. */
enum status disk_failed(struct disk_detail *detail, const char *what, const char *name);

#endif
