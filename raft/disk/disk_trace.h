/* Recognises libraft's trace messages about failures that libraft ignores, and about steps that it
 * reports in no other way.
 *
 * A message is identified by the source file and line that emit it, not by its text. The text is in
 * a buffer that all nodes of the process share, and another node may be writing to it. */
#ifndef RAFT_DISK_DISK_TRACE_H_
#define RAFT_DISK_DISK_TRACE_H_

#include <raft.h>

enum trace_kind {
    TRACE_KIND_FAILURE, /* A disk operation failed, and libraft would continue regardless. */
    /* A log write failed, and libraft would retry it in a way that crashes (L6 in
     * raft/README.md). */
    TRACE_KIND_WRITE_FAILURE,
    /* A snapshot file could not be created. Libraft retries forever. */
    TRACE_KIND_SNAPSHOT_RETRY,
    TRACE_KIND_SNAPSHOT_STAYS, /* An old snapshot could not be removed. */
    /* Storing a snapshot failed. The trace has only an error number, so the reason comes from
     * last_error.h. */
    TRACE_KIND_SNAPSHOT_FAILURE,
    /* A segment could not be created, and libraft will retry. This trace message arrives on the
     * loop thread. */
    TRACE_KIND_SEGMENT_RETRY,
    TRACE_KIND_SEGMENT_MADE,
    /* A segment is about to be shortened and renamed in order to close it. This arrives on a pool
     * thread. */
    TRACE_KIND_SEGMENT_CLOSING,
    TRACE_KIND_SEGMENT_CLOSED,
    /* This pool thread is about to list or truncate segments, as part of a log truncation. */
    TRACE_KIND_SEGMENT_CUT,
    /* A log truncation has begun. This trace message arrives on the loop thread. */
    TRACE_KIND_CUT_BEGUN,
    TRACE_KIND_CUT_ENDED,
};

struct trace_place {
    const char *file;
    int line;
    enum trace_kind kind;
    const char *what; /* What has happened, as a phrase for log messages. */
};

/* Looks up a libraft trace message in the table of messages that reveal disk work or disk failures.
 * Returns the table's entry, or NULL for any other message. Any thread may call it. */
const struct trace_place *trace_place_find(const struct raft_tracer_info *info);

#endif
