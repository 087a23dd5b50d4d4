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

struct log_history {
    /* The lowest log index whose fingerprint (hash of the entry) is kept. The kept indexes are
     * [first, next). */
    raft_index first;
    raft_index next;
    uint32_t fingerprints[LOG_HISTORY_ENTRIES];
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
    for (size_t idx = 0; idx < count; idx++) {
        history->fingerprints[(index + idx) % LOG_HISTORY_ENTRIES] =
            fingerprint_entry(&entries[idx]);
    }
    history->next = index + count;
    history->first = max_u64(history->first, sub_or_zero_u64(history->next, LOG_HISTORY_ENTRIES));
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
