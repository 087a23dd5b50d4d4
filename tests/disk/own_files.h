/* Checks the files that Tenure keeps beside libraft's: the identity, and the marks about the table.
 * What the node has stored must be there at each later start. */
#ifndef TESTS_DISK_OWN_FILES_H_
#define TESTS_DISK_OWN_FILES_H_

#include "raft/disk/disk.h"

void own_files_init(void);

/* Forgets what the previous seed has stored. */
void own_files_reset(void);

/* Checks the identity and the marks of a disk that was just opened. A new node stores its identity.
 */
[[nodiscard]] enum status own_files_start(struct disk *disk, struct disk_detail *out_detail);

/* Sets or clears a mark in the background. */
void own_files_change_mark(struct disk *disk);

/* Records the marks once the disk says that they are durable. Call it at the end of each turn. */
void own_files_note(struct disk *disk);

#endif
