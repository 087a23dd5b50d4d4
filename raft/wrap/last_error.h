/* Why a function that replaces one of libraft's has failed.
 *
 * Libraft reports that it retries or has failed, but not why. The function that failed, on any
 * thread, leaves the reason here, and the loop fetches it. Those functions are not told which node
 * they work for, so there is one slot for each kind in a process: when two of its nodes fail in the
 * same moment, one may give the other's reason. */
#ifndef RAFT_WRAP_LAST_ERROR_H_
#define RAFT_WRAP_LAST_ERROR_H_

#include <stddef.h>

enum last_error_kind {
    /* The error occurred while libraft stored a snapshot. */
    LAST_ERROR_KIND_SNAPSHOT,
    /* The error occurred while libraft created the next log segment. */
    LAST_ERROR_KIND_SEGMENT,
    /* The error occurred while libraft wrote entries to the log. */
    LAST_ERROR_KIND_LOG,
    LAST_ERROR_KIND_COUNT,
};

void last_error_set(enum last_error_kind kind, const char *why);

/* Copies the reason why libraft's file operation of this `kind` last failed to `out_why`, a buffer
 * of `len` bytes. The string is empty if none was recorded. */
void last_error_get(enum last_error_kind kind, char *out_why, size_t len);

#endif
