/* Fingerprints of the last entries of the log, kept in memory beyond its compaction.
 *
 * Raft takes two entries with one index and one term for the same. That holds only while no
 * majority forgets: voters that were put back to older copies elect a leader in a term that was
 * used before, and write other entries under the old numbers. A fingerprint tells those apart.
 *
 * Pure. Fed by the guard. */
#ifndef RAFT_GUARD_LOG_HISTORY_H_
#define RAFT_GUARD_LOG_HISTORY_H_

#include <raft.h>
#include <stdint.h>

/* Four times what the log holds by default, for 256 KiB. */
#define LOG_HISTORY_ENTRIES 65536u

struct log_history;

/* CHECKs for memory. */
struct log_history *log_history_create(void);
void log_history_destroy(struct log_history *history);

/* The log now ends with these entries, of which the first has `index`. What was at or behind that
 * index is forgotten, and so is everything else if they leave a gap. */
void log_history_append(struct log_history *history, raft_index index,
                        const struct raft_entry *entries, size_t count);

/* 0: not known. */
uint32_t log_history_fingerprint(const struct log_history *history, raft_index index);

#endif
