/* What libraft's tracer tells a disk: failures that libraft takes no notice of, and steps that it
 * tells nobody else.
 *
 * Known by the place in libraft that tells it, not by the text. The text is in memory that all
 * nodes of the process share, and another one may be writing to it. */
#ifndef RAFT_DISK_DISK_TRACE_H_
#define RAFT_DISK_DISK_TRACE_H_

#include <raft.h>

enum trace_kind {
    TRACE_KIND_FAILURE,          /* libraft goes on behind it all the same */
    TRACE_KIND_WRITE_FAILURE,    /* so it does here, by a retry that crashes (L6) */
    TRACE_KIND_SNAPSHOT_RETRY,   /* no file could be made for one; it tries for ever */
    TRACE_KIND_SNAPSHOT_STAYS,   /* an old one can't be removed */
    TRACE_KIND_SNAPSHOT_FAILURE, /* a failure whose text is a number */
    TRACE_KIND_SEGMENT_RETRY,    /* none could be made; told on the loop, like the next */
    TRACE_KIND_SEGMENT_MADE,
    TRACE_KIND_SEGMENT_CLOSING, /* told in the pool, before the file is shortened and renamed */
    TRACE_KIND_SEGMENT_CLOSED,
    TRACE_KIND_SEGMENT_CUT, /* by the next call of this thread */
    TRACE_KIND_CUT_BEGUN,   /* of the log; told on the loop, like its end */
    TRACE_KIND_CUT_ENDED,
};

struct trace_place {
    const char *file;
    int line;
    enum trace_kind kind;
    const char *what; /* has happened, for people */
};

/* NULL: nothing that matters to the disk. On whatever thread. */
const struct trace_place *trace_place_find(const struct raft_tracer_info *info);

#endif
