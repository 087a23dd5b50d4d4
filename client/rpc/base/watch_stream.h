/* Turns the messages that a node sends to a watcher into one sequence of changes: each change once,
 * in log order, across any number of reconnections.
 *
 *   watch_stream_encode_request ──► connection ──► bytes into `in` ──► watch_stream_next
 *                ▲                                                            │
 *                └─────────────────── BROKEN, REFUSED, ASK ◄──────────────────┘
 *
 * Each message carries a resume point, which takes effect once the message's last change has been
 * returned. Changes that the next stream repeats are dropped. If there is no resume point, or the
 * node no longer has the changes after it, the stream starts over and returns LIST_AGAIN before its
 * first change. A caller that lists the leases at that point misses nothing.
 *
 * The module does no I/O and is not thread-safe. watch.c drives it. */
#ifndef CLIENT_RPC_BASE_WATCH_STREAM_H_
#define CLIENT_RPC_BASE_WATCH_STREAM_H_

#include "client/protocol/protocol.h"

enum watch_stream_step {
    /* No complete message is left: the caller must read more bytes into the stream's buffer
     * `in`. */
    WATCH_STREAM_STEP_READ,
    /* watch_stream_next() has stored the next change in its *out_change. */
    WATCH_STREAM_STEP_CHANGE,
    /* The watch may have missed changes, so the application must list the leases to catch up. */
    WATCH_STREAM_STEP_LIST_AGAIN,
    /* The node ended the stream: the caller must send a new watch request on this connection. */
    WATCH_STREAM_STEP_ASK,
    WATCH_STREAM_STEP_REFUSED, /* the node refused the watch; `reply` says why */
    WATCH_STREAM_STEP_BROKEN,  /* the received bytes are not a valid message */
};

struct watch_stream {
    struct proto_request request;
    struct slice key;
    struct buf in;
    /* The node's opaque resume point, from which a new watch request continues after the changes
     * returned so far. Empty if there is none. */
    struct buf resume;
    struct proto_reply reply; /* the node's reply, valid until the next watch_stream_next() */
    bool open;                /* true once the node has started the stream for the last request */

    struct proto_decoder *decoder;
    struct mp_scanner scanner;
    /* The decoded notification whose changes are being returned. It is the first message in the
     * input buffer. */
    struct proto_changes part;
    /* Length in bytes of the first message in the input buffer; 0 if there is none. */
    size_t part_len;
    /* Index of the next change to return, within the current notification. */
    uint32_t next;
    struct position seen; /* log position of the last change seen */
    /* How many changes were seen at the latest log position (`seen`); one command can cause
     * several. */
    uint64_t seen_count;
    /* How many more changes at the latest log position (`seen`) are to be dropped, because a
     * resumed stream may send them again. */
    uint64_t repeats;
    /* True if the last watch request had no resume point, so the caller must be told to list the
     * leases (LIST_AGAIN) before the first change. */
    bool begins;
};

/* Initializes a stream. `request` holds the filters, whose strings are borrowed, and the resume
 * point `from`, which is copied. If `key` is present, only changes of that key are returned, and
 * the key is sent to the node as the prefix. */
void watch_stream_init(struct watch_stream *stream, const struct proto_request *request,
                       struct slice key);
void watch_stream_deinit(struct watch_stream *stream);

/* Encodes into `out` the watch request that starts or resumes the stream. */
void watch_stream_encode_request(struct watch_stream *stream, struct buf *out);

/* Encodes into `out` a `hello` request, to check that a silent node is still alive.
 * watch_stream_next() skips the reply. */
void watch_stream_probe(struct buf *out);

/* Discards the buffered input after the connection was lost. The node sends the changes that were
 * not yet returned again when the stream resumes. */
void watch_stream_lost(struct watch_stream *stream);

/* Parses the buffered input and returns the next step. For STEP_CHANGE it fills *out_change, which
 * is valid until the next call. */
enum watch_stream_step watch_stream_next(struct watch_stream *stream, struct change *out_change);

#endif
