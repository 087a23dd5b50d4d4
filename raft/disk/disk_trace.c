/* The source lines of libraft 0.22.1 whose trace messages matter; the build accepts no other
 * version. A test compares line numbers with the linked library, to detect a changed build of the
 * same version. */
#include "raft/disk/disk_trace.h"

#include <string.h>

static const struct trace_place places[] = {
    {"uv_append.c", 223, TRACE_KIND_WRITE_FAILURE, "a write to the log failed"},
    {"uv_append.c", 472, TRACE_KIND_FAILURE, "there is no segment to write to"},
    {"uv_append.c", 486, TRACE_KIND_FAILURE, "a segment can't be written to"},
    {"uv_append.c", 492, TRACE_KIND_FAILURE, "a write to a new segment failed"},
    {"uv_finalize.c", 39, TRACE_KIND_SEGMENT_CLOSING, "a segment is being closed"},
    {"uv_finalize.c", 68, TRACE_KIND_FAILURE, "closing a segment failed"},
    {"uv_finalize.c", 78, TRACE_KIND_SEGMENT_CLOSED, "a segment is closed"},
    {"uv_prepare.c", 187, TRACE_KIND_FAILURE, "creating a segment failed"},
    {"uv_prepare.c", 215, TRACE_KIND_SEGMENT_RETRY, "a segment could not be created"},
    {"uv_prepare.c", 259, TRACE_KIND_SEGMENT_MADE, "a segment is created"},
    {"uv_segment.c", 383, TRACE_KIND_FAILURE, "reading a segment failed"},
    {"uv_segment.c", 497, TRACE_KIND_FAILURE, "reading a segment failed"},
    {"uv_segment.c", 588, TRACE_KIND_FAILURE, "removing an empty segment failed"},
    {"uv_segment.c", 611, TRACE_KIND_FAILURE, "closing a segment failed"},
    {"uv_segment.c", 1020, TRACE_KIND_FAILURE, "writing the first segment failed"},
    {"uv_segment.c", 1089, TRACE_KIND_SEGMENT_CUT, "a segment is being truncated"},
    {"uv_segment.c", 1127, TRACE_KIND_FAILURE, "writing the rest of a truncated segment failed"},
    {"uv_snapshot.c", 434, TRACE_KIND_SNAPSHOT_STAYS, "an old snapshot could not be removed"},
    {"uv_snapshot.c", 440, TRACE_KIND_SNAPSHOT_STAYS, "an old snapshot could not be removed"},
    {"uv_snapshot.c", 503, TRACE_KIND_SNAPSHOT_FAILURE, "storing a snapshot failed"},
    {"uv_snapshot.c", 514, TRACE_KIND_SNAPSHOT_FAILURE, "storing a snapshot failed"},
    {"uv_snapshot.c", 578, TRACE_KIND_FAILURE, "storing a snapshot failed"},
    {"uv_snapshot.c", 668, TRACE_KIND_SNAPSHOT_RETRY, "there is no room for a snapshot"},
    {"uv_truncate.c", 26, TRACE_KIND_SEGMENT_CUT, "a segment is being looked for"},
    {"uv_truncate.c", 78, TRACE_KIND_FAILURE, "removing a truncated segment failed"},
    {"uv_truncate.c", 85, TRACE_KIND_FAILURE, "truncating the log failed"},
    {"uv_truncate.c", 115, TRACE_KIND_CUT_ENDED, "the log is truncated"},
    {"uv_truncate.c", 144, TRACE_KIND_CUT_BEGUN, "the log is being truncated"},
    {"uv_truncate.c", 149, TRACE_KIND_FAILURE, "truncating the log failed"},
};

const struct trace_place *trace_place_find(const struct raft_tracer_info *info)
{
    const char *path = info->diagnostic.file;
    const char *slash = strrchr(path, '/');
    const char *file = slash == nullptr ? path : slash + 1;
    for (size_t idx = 0; idx < sizeof(places) / sizeof(places[0]); idx++) {
        /* For a call that spans two lines, gcc reports the first line and clang the last. */
        int behind = info->diagnostic.line - places[idx].line;
        if ((behind == 0 || behind == 1) && strcmp(file, places[idx].file) == 0) {
            return &places[idx];
        }
    }
    return nullptr;
}
