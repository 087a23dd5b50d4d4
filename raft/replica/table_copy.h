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

/* The copies that are not complete yet. */
struct table_copies {
    struct list writing;
    size_t slice_len;
    uint64_t sliced_ns; /* When the last slice of a copy was encoded. */
    size_t applied_len; /* Bytes of entries applied since the last slice was encoded. */
};

/* Initialises an empty set of copies that encodes `slice_len` bytes per slice; 0 selects the
 * default. */
void table_copies_init(struct table_copies *copies, size_t slice_len);

/* Begins a snapshot of the table as it is now. A few slices are encoded at once, which completes a
 * small table. Set `urgent` if a caller awaits the copy with a deadline; it then gets larger
 * slices. */
struct table_copy *table_copy_create(struct table_copies *copies, const struct fsm *fsm,
                                     bool urgent);

/* Records that an entry of `len` bytes was applied, so that the next slice is large enough to keep
 * ahead of the changes. */
void table_copies_note_entry(struct table_copies *copies, size_t len);

void table_copies_turn(struct table_copies *copies, uint64_t now_ns);

/* Returns when the next slice is due, or UINT64_MAX if no copy is unfinished. */
uint64_t table_copies_timer_ns(const struct table_copies *copies);

/* Finishes encoding all copies now. Call it before their table is destroyed. */
void table_copies_complete(struct table_copies *copies);

#endif
