/* Snapshots of the table that are encoded a slice per turn of the loop, for libraft and for
 * backups.
 *
 * A slice takes half a millisecond at most and the next follows a millisecond later, so callers
 * keep most of the loop. Where turns are longer or apply much, slices grow with them: a copy always
 * gets ahead of the changes that it must remember.
 *
 * Driven by fsm_adapter.c and replica_turn.c. Reading and destroying a copy: replica.h. */
#ifndef RAFT_REPLICA_TABLE_COPY_H_
#define RAFT_REPLICA_TABLE_COPY_H_

#include "fsm/base/list.h"
#include "raft/replica/replica.h"

/* The snapshots (copies) of the lease table that are still being encoded. They are encoded in
 * slices, so that they do not block the event loop. */
struct table_copies {
    struct list writing;
    size_t slice_len;
    /* When a piece of the unfinished snapshots was last encoded. */
    uint64_t sliced_ns;
    /* Bytes of log entries applied since a piece of the unfinished snapshots was last encoded. */
    size_t applied_len;
    struct table_copy *backup; /* The copy for a backup, which its caller owns, or NULL. */
};

enum backup_state {
    BACKUP_STATE_NONE,
    BACKUP_STATE_WAITING, /* It has not begun, and takes no memory. */
    BACKUP_STATE_NEEDED,
    BACKUP_STATE_SPARE, /* See table_copy_set_spare(). */
};

/* Initialises an empty set of unfinished table snapshots (copies). They will be encoded `slice_len`
 * bytes at a time; 0 selects the default. */
void table_copies_init(struct table_copies *copies, size_t slice_len);

/* Begins a snapshot of the table as it is now. It is encoded in slices over several event loop
 * iterations; this call encodes the first few, which completes a small table. */
struct table_copy *table_copy_create(struct table_copies *copies, const struct fsm *fsm);

/* Gives the copy larger slices from now on, because somebody waits for it. */
void table_copy_hurry(struct table_copy *copy);

/* Creates the copy for a backup, which waits for table_copies_begin_backup(). CHECKs that there is
 * no other. */
struct table_copy *table_copies_request_backup(struct table_copies *copies, uint64_t now_ns);
void table_copies_begin_backup(struct table_copies *copies, const struct fsm *fsm);
enum backup_state table_copies_backup_state(const struct table_copies *copies);

/* Returns when the backup, which must exist, was requested. */
uint64_t table_copies_backup_ns(const struct table_copies *copies);

/* Frees the bytes of the backup, if it has begun. Its owner learns of it from
 * table_copy_is_dropped(). */
void table_copies_drop_backup(struct table_copies *copies);

/* Call before an entry is applied. Completes the unfinished snapshots if the entry would make them
 * copy a large part of the table. */
void table_copies_prepare(struct table_copies *copies, const struct fsm *fsm,
                          const struct entry *entry);

/* Records that an entry of `len` bytes was applied, so that unfinished snapshots are encoded fast
 * enough to keep ahead of the table's changes. */
void table_copies_note_entry(struct table_copies *copies, size_t len);

void table_copies_turn(struct table_copies *copies, uint64_t now_ns);

/* Returns when the next piece of an unfinished table snapshot should be encoded, or UINT64_MAX if
 * there is no such snapshot. */
uint64_t table_copies_timer_ns(const struct table_copies *copies);

/* Finishes encoding all unfinished table snapshots now. Call it before their table is destroyed. */
void table_copies_complete(struct table_copies *copies);

/* Completes the copies, and leaves the backup to its owner. One that still waits is dropped. */
void table_copies_deinit(struct table_copies *copies);

#endif
