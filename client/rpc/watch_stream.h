/* Turns the messages that a node sends to a watcher into one sequence of changes: each change once,
 * in log order, across any number of reconnections.
 *
 *   watch_stream_encode_request ──► connection ──► bytes into `in` ──► watch_stream_next: change by
 * change ▲                                                  │ └─────────────── BROKEN, REFUSED, ASK
 * ◄────────────┘
 *
 * Each message carries a resume point, which takes effect once the message's last change has been
 * returned. Changes that the next stream repeats are dropped. If there is no resume point, or the
 * node no longer has the changes after it, the stream starts over and returns LIST_AGAIN before its
 * first change. A caller that lists the leases at that point misses nothing.
 *
 * The module does no I/O and is not thread-safe. watch.c drives it. */
#ifndef CLIENT_RPC_WATCH_STREAM_H_
#define CLIENT_RPC_WATCH_STREAM_H_

#include "client/protocol/protocol.h"

enum watch_stream_step {
    WATCH_STREAM_STEP_READ,       /* no complete message is left: read more bytes into `in` */
    WATCH_STREAM_STEP_CHANGE,     /* *out_change holds the next change */
    WATCH_STREAM_STEP_LIST_AGAIN, /* changes may have been missed: list the leases */
    WATCH_STREAM_STEP_ASK,        /* the stream ended: send a new request on this connection */
    WATCH_STREAM_STEP_REFUSED,    /* the node refused the watch; `reply` says why */
    WATCH_STREAM_STEP_BROKEN,     /* the received bytes are not a valid message */
};

struct watch_stream {
    struct proto_request request;
    struct slice key;
    struct buf in;
    struct buf resume;        /* resume point after the changes returned so far; may be empty */
    struct proto_reply reply; /* the node's reply, valid until the next watch_stream_next() */
    bool open;                /* true once the node has started the stream for the last request */

    struct proto_decoder *decoder;
    struct mp_scanner scanner;
    struct proto_changes part; /* the decoded changes of the first message in `in` */
    size_t part_len;           /* length in bytes of the first message in `in`; 0 if none */
    uint32_t next;             /* index in `part` of the next change to return */
    struct position seen;      /* log position of the last change seen */
    uint64_t seen_count; /* how many changes were seen at `seen`; one command can cause several */
    uint64_t repeats;    /* how many changes at `seen` the current stream may still repeat */
    bool begins;         /* true if the last request had no resume point, so LIST_AGAIN is due */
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
