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
    uint64_t sliced_ns; /* when the last slice was written */
    size_t applied_len; /* bytes of entries since then */
};

/* `slice_len`: bytes of a slice; 0: the default. */
void table_copies_init(struct table_copies *copies, size_t slice_len);

/* Of the table as it is now. A few slices are written at once, which completes a small one. One
 * that a caller awaits within a deadline is `urgent`, and gets larger slices. */
struct table_copy *table_copy_create(struct table_copies *copies, const struct fsm *fsm,
                                     bool urgent);

/* An entry of so many bytes was applied. */
void table_copies_note_entry(struct table_copies *copies, size_t len);

void table_copies_turn(struct table_copies *copies, uint64_t now_ns);

/* When the next slice is due; UINT64_MAX: none is. */
uint64_t table_copies_timer_ns(const struct table_copies *copies);

/* Completes them all now: their table is about to be destroyed. */
void table_copies_complete(struct table_copies *copies);

#endif
