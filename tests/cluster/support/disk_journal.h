/* The journal of everything that is done to the files of a node: see disk_trap.c, which writes it,
 * and power_cut.py, which reads it.
 *
 * A record is one line, `KIND A B C D PATH`, with numbers and a path relative to the data directory
 * (two of them, with a tab in between, for a renaming), and the bytes that were written behind it:
 *
 *   c inode 0 0 0 path           made, by that name or without one
 *   x inode length               cut, or made longer, to that length
 *   a inode length               has room, and is at least that long
 *   w inode offset length        written, and bytes
 *   b inode offset length write  a write of the log has begun, and bytes
 *   e write durable              it has ended; 1: and is on disk
 *   f write                      it has failed, or was not done
 *   s inode record               on disk is what was done to the file before that record
 *   d record 0 0 0 path          on disk are the names of that directory from before that record
 *   r 0 0 0 0 from TAB to        renamed
 *   l inode 0 0 0 path           has another name
 *   u 0 0 0 0 path               removed
 *   m 0 0 0 0 path               directory made
 *   o                            something is about to be said to somebody */
#ifndef TESTS_CLUSTER_SUPPORT_DISK_JOURNAL_H_
#define TESTS_CLUSTER_SUPPORT_DISK_JOURNAL_H_

#include <stddef.h>

struct journal_record {
    char kind;
    unsigned long numbers[4];
    const char *path; /* NULL: none */
    const void *bytes;
    size_t len;
};

/* Begins when the process does, if this names a file. */
void journal_open(const char *path);

/* What changes a file is done between these two, and put down before the second, so that records
 * have the order of the changes. Nothing in between while there is no journal. */
void journal_lock(void);
void journal_unlock(void);
void journal_put(const struct journal_record *record);

/* The number of the next record; what has a lower one came before. */
unsigned long journal_next(void);

#endif
