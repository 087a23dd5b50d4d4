/* The fingerprints are kept in a ring, by log index.
 *
 * A fingerprint covers what identifies the write: the term, the length, and of a command entry the
 * header with its stamp of the cluster's clock. It leaves out the commands and their checksum. A
 * copy of the right entry that went bad is this node's fault and not the leader's, and the
 * comparison of digests finds it. */
#include "raft/guard/log_history.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"

/* A fingerprint (a hash that tells log entries apart) covers the bytes [COVERED_FROM, COVERED_TO)
 * of an entry: from after the magic and the checksum to the end of the header (command_codec.c). */
#define COVERED_FROM 8u
#define COVERED_TO   24u

#define HEADERS_LEN 32u /* what libraft adds to an entry on disk */

struct log_history {
    /* The lowest log index whose fingerprint (hash of the entry) is kept. The kept indexes are
     * [first, next). */
    raft_index first;
    raft_index next;
    uint32_t fingerprints[LOG_HISTORY_ENTRIES];
    /* The running total of bytes at the end of each entry, which may wrap. */
    uint32_t ends[LOG_HISTORY_ENTRIES];
};

static uint32_t fingerprint_entry(const struct raft_entry *entry);

struct log_history *log_history_create(void)
{
    struct log_history *history = xmalloc(sizeof *history);
    history->first = 0;
    history->next = 0;
    return history;
}

void log_history_destroy(struct log_history *history)
{
    free(history);
}

void log_history_append(struct log_history *history, raft_index index,
                        const struct raft_entry *entries, size_t count)
{
    CHECK(index > 0);
    if (index < history->first || index > history->next) {
        history->first = index;
    }
    uint32_t end = index > history->first ? history->ends[(index - 1) % LOG_HISTORY_ENTRIES] : 0;
    for (size_t idx = 0; idx < count; idx++) {
        end += (uint32_t)entries[idx].buf.len + HEADERS_LEN;
        history->ends[(index + idx) % LOG_HISTORY_ENTRIES] = end;
        history->fingerprints[(index + idx) % LOG_HISTORY_ENTRIES] =
            fingerprint_entry(&entries[idx]);
    }
    history->next = index + count;
    history->first = max_u64(history->first, sub_or_zero_u64(history->next, LOG_HISTORY_ENTRIES));
}

uint32_t log_history_len(const struct log_history *history, raft_index index, unsigned count)
{
    if (index < history->first || index >= history->next) {
        return UINT32_MAX;
    }
    raft_index last = min_u64(index + count, history->next - 1);
    return history->ends[last % LOG_HISTORY_ENTRIES] - history->ends[index % LOG_HISTORY_ENTRIES];
}

uint32_t log_history_fingerprint(const struct log_history *history, raft_index index)
{
    bool known = index >= history->first && index < history->next;
    return known ? history->fingerprints[index % LOG_HISTORY_ENTRIES] : 0;
}

static uint32_t fingerprint_entry(const struct raft_entry *entry)
{
    uint8_t bytes[16 + COVERED_TO - COVERED_FROM] = {0};
    for (unsigned at = 0; at < 8; at++) {
        bytes[at] = (uint8_t)(entry->term >> (8 * at));
        bytes[8 + at] = (uint8_t)((uint64_t)entry->buf.len >> (8 * at));
    }
    for (size_t at = COVERED_FROM; at < min_u64(entry->buf.len, COVERED_TO); at++) {
        bytes[16 + at - COVERED_FROM] = ((const uint8_t *)entry->buf.base)[at];
    }
    uint32_t crc = crc32c(0, bytes, sizeof bytes);
    return crc != 0 ? crc : 1;
}
