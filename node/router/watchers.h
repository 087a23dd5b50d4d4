/* Streams of changes for those who watch, and the history that lets them go on after a break.
 *
 * The node remembers its last WATCHERS_HISTORY_MAX changes, whole entries of the log at a time, in
 * one history for all. A watcher is a filter and a place in that history; what it has not been
 * given yet costs no memory of its own. Rules:
 *
 *   - A watcher is given every change that fits its filter, in the order of the log, at least once.
 *     A part holds changes of one or more entries; a long entry may go over several parts.
 *   - Each part says from which entry to resume when it was the last one that arrived: resuming
 *     sends that entry whole, so that nothing is missing, whatever of it was sent before. Whoever
 *     has not dealt with all of a part resumes from the first change that is left. After a `list`
 *     that was true at index i one watches from i + 1.
 *   - A position of another cluster or generation, or older than what is remembered, is answered
 *     LIST_AGAIN. So is everybody when a snapshot has replaced the state.
 *   - A reader is a connection with its watchers. While it leaves more unread than
 *     WATCHERS_BACKLOG_LEN_MAX it is given nothing more. If it then takes nothing for
 *     WATCHERS_TIMEOUT_NS it is SLOW, and its connection ends. If it reads, but the history has
 *     gone on without it, it has to list again.
 *   - Who sees no change for long is told how far the log is, so that its position is remembered
 *     when it comes back.
 *
 * How it is used:
 *
 *   the node has its state, a snapshot was installed,
 *   or the cluster's identity is another one            watchers_begin
 *   an entry was applied                                watchers_applied
 *   a connection asks to watch                          watchers_add
 *   it ends one watch, or is gone                       watchers_remove, watchers_leave
 *   a part was put into its output; that was written    watchers_sent, watchers_written
 *   at the end of the turn, and in time                 watchers_next until NONE, or for as long
 *                                                       as a turn may take
 *
 * A node without a table is a watcher of everything at its leader, and feeds what it is given to
 * its own waiters and watchers: an entry is complete when the part resumes behind it. Where the
 * leader says LIST_AGAIN it watches from now on, and begins before the index that the first part
 * names. After a change of leader it resumes at the new one.
 *
 * Each change is compared with each filter once, when a turn ends and not when it is applied.
 * Pure. */
#ifndef NODE_ROUTER_WATCHERS_H_
#define NODE_ROUTER_WATCHERS_H_

#include "fsm/base/list.h"
#include "fsm/changes.h"
#include "fsm/types.h"

#define WATCHERS_HISTORY_MAX 65536u /* changes */

/* Bytes of the history. Names of 380 bytes a change leave room for all of them; where they are
 * longer fewer are remembered. */
#define WATCHERS_HISTORY_LEN_MAX (32u * 1024u * 1024u)

#define WATCHERS_MAX             1024u           /* of a node */
#define WATCHERS_BACKLOG_LEN_MAX (1024u * 1024u) /* bytes, of a reader */
#define WATCHERS_TIMEOUT_NS      (1000u * NS_PER_MS)
#define WATCHERS_PART_MAX        256u /* changes; with the longest names 300 KB */

struct watchers;
struct watcher; /* one stream; owned by the watchers */

/* Embedded in whatever stands for a connection. */
struct watch_reader {
    struct list watchers;
    struct list full;    /* among those that are given nothing until they read */
    uint64_t full_ns;    /* since when, or when it last took something */
    uint64_t unread_len; /* bytes that were sent and are not written */
    bool slow;
};

/* An entry of the log. */
struct watch_position {
    struct cluster_identity cluster;
    uint64_t index;
};

/* In the bytes of `from` and `resume`; false: these are none. */
#define WATCH_POSITION_LEN (CLUSTER_ID_LEN + 24u)
void watch_position_write(const struct watch_position *position,
                          uint8_t out_bytes[WATCH_POSITION_LEN]);
NODISCARD bool watch_position_read(struct slice bytes, struct watch_position *out_position);

/* Of one cluster and one generation of it. */
bool watch_cluster_equal(const struct cluster_identity *a, const struct cluster_identity *b);

struct watch {
    struct slice ns;     /* absent: all */
    struct slice prefix; /* of keys; absent: all */
    struct slice owner;  /* who gains or loses a lease by the change; absent: all */
    const struct watch_position
        *from;    /* its entry is the first; NULL: the next one to be applied */
    bool peer;    /* a node without a table; each has one stream, whoever else watches */
    void *stream; /* comes back with everything that is for it */
};

struct watchers *watchers_create(void);

/* Every reader has left. */
void watchers_destroy(struct watchers *watchers);

/* The state is that after this entry, and nothing is known of how it came about. */
void watchers_begin(struct watchers *watchers, const struct cluster_identity *cluster,
                    uint64_t index);

/* The entry was applied; indexes grow. Copies the changes, of which there may be none. */
void watchers_applied(struct watchers *watchers, uint64_t index, const struct changes *changes);

void watch_reader_init(struct watch_reader *reader);

/* Copies the names. Its first part does not wait for a change: it may be empty. NULL: there are
 * WATCHERS_MAX, and it is no peer. */
NODISCARD struct watcher *watchers_add(struct watchers *watchers, struct watch_reader *reader,
                                       const struct watch *watch);
void watchers_remove(struct watchers *watchers, struct watcher *watcher);

/* The connection is gone, and all of its watchers with it. */
void watchers_leave(struct watchers *watchers, struct watch_reader *reader);

/* So many bytes were queued for the reader, or have left this process; 0: some did, and how many is
 * told later. */
void watchers_sent(struct watchers *watchers, struct watch_reader *reader, size_t len,
                   uint64_t now_ns);
void watchers_written(struct watchers *watchers, struct watch_reader *reader, size_t len,
                      uint64_t now_ns);

enum watch_step {
    WATCH_STEP_NONE,       /* until the next event or watchers_next_timer_ns */
    WATCH_STEP_PART,       /* send it, and tell watchers_sent before the next step */
    WATCH_STEP_LIST_AGAIN, /* send that; the watcher is gone */
    WATCH_STEP_SLOW,       /* end the connection, then watchers_leave */
    WATCH_STEP_REST,       /* nothing to send yet; others may have their turn before it goes on */
};

struct watch_part {
    struct watch_reader *reader;
    void *stream;                   /* PART, LIST_AGAIN */
    struct watch_position position; /* PART: resume from here */
    const struct change *changes;   /* PART: valid until the next call */
    uint32_t change_count;
};

/* *out_part is written unless it is NONE or REST. */
enum watch_step watchers_next(struct watchers *watchers, uint64_t now_ns,
                              struct watch_part *out_part);
uint64_t watchers_next_timer_ns(const struct watchers *watchers);

struct watchers_stats {
    uint64_t watchers;    /* gauge */
    uint64_t history;     /* gauge: changes that are remembered */
    uint64_t history_len; /* gauge: their bytes */
    uint64_t changes;     /* given, over all watchers */
    uint64_t lists_again;
    uint64_t slow; /* readers */
};
void watchers_stats(const struct watchers *watchers, struct watchers_stats *out_stats);

#endif
