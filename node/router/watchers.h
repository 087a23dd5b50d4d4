/* Decides which lease changes each watch stream gets, and keeps the history that lets a client
 * resume after a disconnect.
 *
 * The node keeps its last WATCHERS_HISTORY_MAX changes, in whole log entries, in one history that
 * all watchers share. A watcher is only a filter and a position in that history, so its undelivered
 * changes cost no extra memory. Rules:
 *
 *   - A watcher is given every change that fits its filter, in the order of the log, at least once.
 *     A part holds changes of one or more entries; a long entry may go over several parts.
 *   - Each part names the entry to resume from if it is the last part that arrives. Resuming sends
 *     that entry in full, so nothing is missed even if some of it was sent before. A client that
 *     has not processed a whole part resumes from the first unprocessed change. After a `list` at
 *     index i, a client watches from i + 1.
 *   - A position from another cluster or generation, or older than the history, is answered with
 *     LIST_AGAIN. So is every watcher when a snapshot has replaced the state.
 *   - A reader is a connection with its watchers. While it has more than WATCHERS_BACKLOG_LEN_MAX
 *     bytes unread, it gets no more parts. If it then reads nothing for WATCHERS_TIMEOUT_NS, it is
 *     SLOW and its connection ends. If it reads, but its position has dropped out of the history,
 *     it has to list again.
 *   - A watcher whose filter matches nothing for a long time gets an empty part with the current
 *     position, so that the position it would resume from stays within the history.
 *
 * How it is used:
 *
 *   the node has its state, a snapshot was installed,
 *   or the cluster's identity is another one            watchers_begin
 *   an entry was applied                                watchers_applied
 *   a connection asks to watch                          watchers_add
 *   it ends one watch, or is gone                       watchers_remove, watchers_leave
 *   a part was put into its output; that was written    watchers_sent, watchers_written
 *   at the end of the turn, and on a timer              watchers_next until NONE, or for as long
 *                                                       as a turn may take
 *
 * A node without a table watches everything at its leader, and feeds those changes to its own
 * waiters and watchers. An entry is complete when a part's resume position lies after it. If the
 * leader says LIST_AGAIN, the node watches from the present, and restarts its history just before
 * the index that the first part names. After a change of leader it resumes at the new one.
 *
 * Each change is compared with each filter once, when a turn ends and not when it is applied.
 * Pure. */
#ifndef NODE_ROUTER_WATCHERS_H_
#define NODE_ROUTER_WATCHERS_H_

#include "fsm/base/list.h"
#include "fsm/codec/changes.h"
#include "fsm/codec/types.h"

#define WATCHERS_HISTORY_MAX 65536u /* most changes kept in the history */

/* Most bytes that the history of lease changes may take. WATCHERS_HISTORY_MAX changes fit if the
 * names in each take up to 290 bytes; with longer names the history holds fewer changes. */
#define WATCHERS_HISTORY_LEN_MAX (32u * 1024u * 1024u)

#define WATCHERS_MAX 1024u /* most watch streams on one node */

/* A connection with more unread bytes than this gets no more changes until it reads. */
#define WATCHERS_BACKLOG_LEN_MAX (1024u * 1024u)

#define WATCHERS_TIMEOUT_NS (1000u * NS_PER_MS)

/* Most changes in one part (one message of a stream): 300 KB with the longest names. */
#define WATCHERS_PART_MAX 256u

struct watchers;
struct watcher; /* one watch stream; owned by struct watchers */

/* The watch state of one connection: its streams and its unread output. The caller embeds it in its
 * struct for the connection. */
struct watch_reader {
    struct list watchers;
    struct list full; /* link in the list of readers that exceed WATCHERS_BACKLOG_LEN_MAX */
    /* When the unread output went over its limit or, if later, when the client last read some. The
     * timeout for a slow client counts from this time. */
    uint64_t full_ns;
    uint64_t unread_len; /* bytes queued for the connection and not yet written to it */
    bool slow;
};

/* A position from which a watch can resume: a log index in one generation of one cluster. */
struct watch_position {
    struct cluster_identity cluster;
    uint64_t index;
};

/* Size in bytes of an encoded position, as in the protocol's `from` and `resume` fields. */
#define WATCH_POSITION_LEN (CLUSTER_ID_LEN + 24u)
void watch_position_write(const struct watch_position *position,
                          uint8_t out_bytes[WATCH_POSITION_LEN]);

/* Decodes a position that watch_position_write() encoded. Returns false if the length is wrong. */
[[nodiscard]] bool watch_position_read(struct slice bytes, struct watch_position *out_position);

/* Returns true if both identities name the same cluster and the same generation of it. */
bool watch_cluster_equal(const struct cluster_identity *a, const struct cluster_identity *b);

struct watch {
    struct slice ns;     /* report only this namespace; absent: all namespaces */
    struct slice prefix; /* report only keys with this prefix; absent: all keys */
    /* Report only leases that this owner gains or loses; absent: all owners. */
    struct slice owner;
    /* The first log entry to report; NULL: start with the next entry that is applied. */
    const struct watch_position *from;
    /* The watcher is a node without a lease table. Each such node gets its one stream even beyond
     * WATCHERS_MAX. */
    bool peer;
    void *stream; /* the caller's handle, returned in each watch_part of this stream */
};

struct watchers *watchers_create(void);

/* Frees the history of changes. Call watchers_leave() for every connection first. */
void watchers_destroy(struct watchers *watchers);

/* Restarts the history of changes, empty, at the state after log entry `index` of `cluster`. The
 * clients of existing watches are told to list the leases again. */
void watchers_begin(struct watchers *watchers, const struct cluster_identity *cluster,
                    uint64_t index);

/* After watchers_begin(), reports that no entry after `index` had changes, so that a watch can
 * resume from there. */
void watchers_backdate(struct watchers *watchers, uint64_t index);

/* Lowers the most bytes that the history may take below WATCHERS_HISTORY_LEN_MAX. It shrinks when
 * the next changes are added. */
void watchers_limit_history(struct watchers *watchers, size_t len_max);

/* While memory is scarce, parts are small, and a reader's backlog is full with one of them. */
void watchers_set_scarce(struct watchers *watchers, bool is_scarce);

/* Adds a copy of the changes of an applied log entry to the history; there may be none. `index`
 * must be larger than in the previous call. */
void watchers_applied(struct watchers *watchers, uint64_t index, const struct changes *changes);

void watch_reader_init(struct watch_reader *reader);

/* Adds a watch stream to a reader (a connection), copying the filter's names. The stream gets a
 * first message at once, which may be empty. Returns NULL if there are WATCHERS_MAX watchers
 * already, unless `watch->peer` is set. */
[[nodiscard]] struct watcher *watchers_add(struct watchers *watchers, struct watch_reader *reader,
                                           const struct watch *watch);
void watchers_remove(struct watchers *watchers, struct watcher *watcher);

/* Removes a reader (a connection's watch state) and frees all of its watchers. Call it when the
 * connection is gone. */
void watchers_leave(struct watchers *watchers, struct watch_reader *reader);

/* Records that `len` bytes were queued for the reader's connection. */
void watchers_sent(struct watchers *watchers, struct watch_reader *reader, size_t len,
                   uint64_t now_ns);

/* Records that `len` queued bytes were written to the reader's connection. A `len` of 0 reports
 * progress whose size a later call will give; it only restarts the reader's timeout. */
void watchers_written(struct watchers *watchers, struct watch_reader *reader, size_t len,
                      uint64_t now_ns);

enum watch_step {
    WATCH_STEP_NONE, /* nothing to do until the next event or watchers_next_timer_ns() */
    /* Send the changes in the watch_part, and call watchers_sent() before the next step. */
    WATCH_STEP_PART,
    /* The watch cannot continue and was freed: tell its client to list the leases again. */
    WATCH_STEP_LIST_AGAIN,
    WATCH_STEP_SLOW, /* the reader timed out: close its connection and call watchers_leave() */
    /* The call of watchers_next() used up its work limit and found nothing to send. The caller may
     * do other work before it calls again. */
    WATCH_STEP_REST,
};

struct watch_part {
    struct watch_reader *reader;
    /* The caller's handle for the stream, as given to watchers_add(). Set for WATCH_STEP_PART and
     * WATCH_STEP_LIST_AGAIN. */
    void *stream;
    /* For WATCH_STEP_PART: where the client resumes its watch if this message is the last it
     * gets. */
    struct watch_position position;
    /* For WATCH_STEP_PART: the lease changes to send, valid until the next call of this module. */
    const struct change *changes;
    uint32_t change_count;
};

/* Returns what the caller has to do next for the watch streams. Fills *out_part if that is to send
 * changes (PART), tell a client to list again (LIST_AGAIN) or close a slow connection (SLOW). */
enum watch_step watchers_next(struct watchers *watchers, uint64_t now_ns,
                              struct watch_part *out_part);
uint64_t watchers_next_timer_ns(const struct watchers *watchers);

struct watchers_stats {
    uint64_t watchers;    /* gauge: open watch streams */
    uint64_t history;     /* gauge: changes in the history */
    uint64_t history_len; /* gauge: bytes that the history takes */
    uint64_t changes;     /* changes delivered, summed over all watchers */
    uint64_t lists_again;
    uint64_t slow; /* readers that timed out because they did not read */
};
void watchers_stats(const struct watchers *watchers, struct watchers_stats *out_stats);

#endif
