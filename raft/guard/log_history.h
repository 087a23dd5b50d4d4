/* Fingerprints and lengths of the most recent log entries, kept even after the log is compacted.
 *
 * Raft assumes that two entries with the same index and term are identical. That holds only while
 * no majority loses data: voters that were rolled back to older copies can elect a leader in a term
 * that was used before, and write other entries under the old indexes. A fingerprint tells such
 * entries apart.
 *
 * The module does no I/O. The guard feeds it. */
#ifndef RAFT_GUARD_LOG_HISTORY_H_
#define RAFT_GUARD_LOG_HISTORY_H_

#include <raft.h>
#include <stdint.h>

/* How many fingerprints (hashes that tell log entries apart) are kept: four times the entries that
 * the log holds by default. With the lengths they take 512 KiB. */
#define LOG_HISTORY_ENTRIES 65536u

struct log_history;

/* Creates an empty history, which will hold a fingerprint (hash) of each recent log entry. Aborts
 * if memory runs out. */
struct log_history *log_history_create(void);
void log_history_destroy(struct log_history *history);

/* Records that the log now ends with these entries, the first of which has `index`. The stored
 * fingerprints (hashes of entries) from `index` on are replaced. If the entries leave a gap, all
 * earlier fingerprints are forgotten too. */
void log_history_append(struct log_history *history, raft_index index,
                        const struct raft_entry *entries, size_t count);

/* Returns the fingerprint of the log entry at `index` (a hash that tells it from another entry of
 * the same index and term), or 0 if it is not known. */
uint32_t log_history_fingerprint(const struct log_history *history, raft_index index);

/* Returns the bytes that the `count` entries after `index` take on disk, as far as the log has
 * them, or UINT32_MAX if they are no longer known. */
uint32_t log_history_len(const struct log_history *history, raft_index index, unsigned count);

#endif
