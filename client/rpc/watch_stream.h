/* What a node says to whoever watches, as one run of changes: each once, in the order of the log,
 * however many connections it takes.
 *
 *   watch_stream_ask ──► connection ──► bytes into `in` ──► watch_stream_next: change by change
 *        ▲                                                  │
 *        └─────────────── BROKEN, REFUSED, ASK ◄────────────┘
 *
 * A message says how to resume behind it. That counts when the last of its changes was given away;
 * what the next stream repeats of an entry is dropped. Where there is nothing to resume from, or
 * the node has forgotten what came after it, a stream begins anew: LIST_AGAIN, before its first
 * change. Who lists from then on has missed nothing.
 *
 * Pure. One thread at a time. Who drives it: watch.c. */
#ifndef CLIENT_RPC_WATCH_STREAM_H_
#define CLIENT_RPC_WATCH_STREAM_H_

#include "client/protocol/protocol.h"

enum watch_stream_step {
    WATCH_STREAM_STEP_READ,       /* all that has come is dealt with */
    WATCH_STREAM_STEP_CHANGE,     /* there is the next change */
    WATCH_STREAM_STEP_LIST_AGAIN, /* what was before the next change is to be listed */
    WATCH_STREAM_STEP_ASK,        /* the stream has ended: ask again, on the same connection */
    WATCH_STREAM_STEP_REFUSED,    /* `reply` says why there is none */
    WATCH_STREAM_STEP_BROKEN,     /* what came is no message of a node */
};

struct watch_stream {
    struct proto_request request;
    struct slice key;
    struct buf in;
    struct buf resume;        /* behind all that was given away; empty: there is none yet */
    struct proto_reply reply; /* valid until the next step, as is a change */
    bool open;                /* the node has answered what was asked last */

    struct proto_decoder *decoder;
    struct mp_scanner scanner;
    struct proto_changes part; /* of the message that begins `in` */
    size_t part_len;           /* of that message; 0: there is none */
    uint32_t next;             /* change in `part` */
    struct position seen;      /* of the last change */
    uint64_t seen_count;       /* changes there: those of one command have one position */
    uint64_t repeats;          /* of them, that this stream may show again */
    bool begins;
};

/* `request` has the filters, whose texts are borrowed, and `from`, which is copied. `key` is the
 * only one to be seen, and its prefix; absent: all. */
void watch_stream_init(struct watch_stream *stream, const struct proto_request *request,
                       struct slice key);
void watch_stream_deinit(struct watch_stream *stream);

/* Write the request that is to be sent next. */
void watch_stream_ask(struct watch_stream *stream, struct buf *out);

/* Write a small request that any node answers at once, of whom nothing was heard for long. The
 * answer is no step. */
void watch_stream_probe(struct buf *out);

/* The connection is gone. What had come and was not given away comes again. */
void watch_stream_lost(struct watch_stream *stream);

/* *out_change is written for CHANGE and valid until the next step. */
enum watch_stream_step watch_stream_next(struct watch_stream *stream, struct change *out_change);

#endif
