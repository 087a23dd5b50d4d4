/* The reference: the log of each term's leader, what is committed, and what the node has promised.
 *
 * Two logs with the same term at an index are equal up to there, and the latest leader has all
 * committed entries. So any correct log is the beginning of the log of its last entry's leader, and
 * the reference needs no model of the disk. All of it outlasts the node's lives. */
#ifndef TESTS_DISK_REFERENCE_H_
#define TESTS_DISK_REFERENCE_H_

#include <raft.h>

#include "tests/disk/entries.h"

/* A seed seldom reaches these; its logs then stop growing, or its last leader stays. */
#define LOG_INDEX_MAX 2000u
#define TERM_MAX      250u

/* The log of one term's leader, which only grows. */
struct log {
    raft_term term;
    raft_id leader_id;
    raft_index last;
    raft_index commit; /* As far as this leader knows. */
    /* By index, from 1. The node may append a barrier or a promotion to a full log. */
    struct entry entries[LOG_INDEX_MAX + TERM_MAX * 2];
};

/* What libraft's backend has loaded at a start. */
struct loaded {
    raft_term term;
    raft_id vote;
    const struct raft_snapshot *snapshot; /* NULL if there is none. */
    raft_index first;
    const struct raft_entry *entries;
    size_t count;
};

/* Call reference_init() once, before the first fork. reference_reset() begins a seed: entry 1 is
 * committed, and a peer leads term 2. */
void reference_init(void);
void reference_reset(void);

/* --- the cluster's history */

struct log *reference_log(raft_term term);
struct log *reference_latest(void);

/* Begins the next term. Its leader has the entries of `source` up to `last`, which must include all
 * that are committed. */
struct log *reference_begin_term(raft_id leader_id, const struct log *source, raft_index last);

/* Returns true if the entries of `log` up to `last` include all that are committed. */
bool reference_may_lead(const struct log *log, raft_index last);

/* Commits the latest leader's log up to `index`, if that entry is of its own term. */
void reference_commit(raft_index index);
raft_index reference_committed(void);

/* Appends an entry of the log's term. `members` counts only for a RAFT_CHANGE. */
void log_append(struct log *log, enum raft_entry_type type, struct members members);

/* Returns the index of the last RAFT_CHANGE at or before `index`. */
raft_index log_change_index(const struct log *log, raft_index index);

/* --- the node's promises, which each later start must keep */

void reference_promise_entries(const struct log *log, raft_index last);
void reference_promise_vote(raft_term term, raft_id vote);
void reference_promise_snapshot(raft_index index);
raft_index reference_promised_snapshot(void);

/* Releases the node from promised entries that the part of `log` from `first` to `last`
 * contradicts. Call it before the node receives that part. */
void reference_allow_truncation(const struct log *log, raft_index first, raft_index last);

/* --- checks, which fail the seed */

void reference_check_loaded(const struct loaded *loaded);
void reference_check_snapshot(const struct raft_snapshot *snapshot);

/* Checks that `buf` is the committed command at `index`, or the snapshot that ends there. */
void reference_check_committed(const struct raft_buffer *buf, raft_index index);

#endif
