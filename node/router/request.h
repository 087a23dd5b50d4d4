/* One request of a client on its way through the router.
 *
 *              ┌──────► HELD ◄──────┐ while its owner or keys are being settled
 *              ▼                    ▼
 *   submit ─► QUEUED ─► NUMBERED ─► ANSWERED ─► DELIVERING ─► gone
 *              │ ▲         │ refused  ▲
 *              │ └──── WAITING ───────┤ until its key changes or wait_ms ends (waiters.h)
 *              │ a read               │
 *              └──► READING ──────────┘
 *
 * A write is split into parts of at most ENTRY_LEN_TARGET bytes. Each part is one command with its
 * own number. A key that is named twice is executed once and answered twice; if the two differ in
 * guard or metadata, the first counts. Results arrive in any order and are merged in the order of
 * the request. The keys of a failed part get the outcome UNKNOWN or UNAVAILABLE. If all parts
 * failed with the same error, or the request has only one key, the whole reply is that error.
 *
 * This file knows nothing of numbers, leaders or time; the router moves requests from state to
 * state. Pure. */
#ifndef NODE_ROUTER_REQUEST_H_
#define NODE_ROUTER_REQUEST_H_

#include "client/protocol/protocol.h"
#include "fsm/base/heap.h"
#include "fsm/base/list.h"
#include "fsm/result.h"
#include "fsm/types.h"

/* Bytes of result stored inside struct request: enough for one key with the longest owner. */
#define REQUEST_BYTES_INLINE 448u

/* Most keys in a part when a request is split finely. Applying a part takes time per key, not per
 * byte, and other requests wait behind the parts in flight. At this size a replica applies all of
 * those in less than a millisecond. */
#define REQUEST_FINE_KEYS_MAX 256u

enum request_state {
    REQUEST_STATE_QUEUED,
    REQUEST_STATE_HELD,
    REQUEST_STATE_NUMBERED,
    REQUEST_STATE_READING,
    REQUEST_STATE_WAITING,
    REQUEST_STATE_ANSWERED,
    REQUEST_STATE_DELIVERING,
};

struct job;     /* the router's state for one numbered part */
struct waiter;  /* the wait of a request that has wait_ms (waiters.h) */
struct refusal; /* a copy of the last refusal that a waiting request got */

struct request_part {
    uint32_t first; /* index of the part's first key in request.keys */
    uint32_t count;
    /* Borrowed; NULL before the part is numbered and after its number is released. */
    struct job *job;
    bool done;
    bool granted;       /* the part granted a key that the owner did not hold before */
    enum status status; /* how the part ended; valid once `done` is set */
    /* The encoded result, which the part's outcomes point into. Owned, unless it is
     * request.bytes_one. */
    uint8_t *bytes;
};

struct request {
    struct list link;       /* in the router's list for `state`, or in the list of a read round */
    struct heap_node timer; /* in the router's heap of deadlines */
    uint64_t timer_order;
    uint64_t deadline_ns;
    enum request_state state;
    const struct proto_request *asked; /* the client's request; borrowed */
    void *owner;                       /* the submitter's context; opaque to the router */
    bool read;
    bool no_hop; /* a read from a peer: this node answers or fails it, and never forwards it */
    /* Split into parts of at most REQUEST_FINE_KEYS_MAX keys. Set it before request_begin(). */
    bool fine;
    bool slow; /* the most recently answered part took ROUTER_SLOW_NS or longer */

    /* The distinct keys to submit to the state machine: the client's own array if no key repeats,
     * otherwise `joined`. */
    const struct key_item *keys;
    uint32_t key_count;
    struct key_item *joined; /* owned: the keys without duplicates; NULL if none repeats */
    /* Owned: index in `joined` of each requested key; NULL if none repeats. */
    uint32_t *joined_of;

    struct request_part *parts; /* owned, or points to `part_one` */
    uint32_t part_count;
    uint32_t parts_done;
    uint32_t parts_sending;  /* parts released for sending and not yet answered */
    uint32_t part_next;      /* index of the next part to release for sending */
    uint64_t result_len_max; /* upper bound on the encoded results of all parts, in bytes */

    /* One per entry of `keys`; owned, or points to `outcome_one`. */
    struct keyed_outcome *outcomes;
    /* Owned: the reply's outcomes, one per requested key, if keys repeat. Otherwise NULL. */
    struct keyed_outcome *expanded;
    struct departure *departures; /* owned, or NULL */
    struct proto_reply merged; /* the reply's fields other than outcomes, merged from all parts */
    struct violation violation;

    struct request_part part_one;
    struct keyed_outcome outcome_one;
    uint8_t bytes_one[REQUEST_BYTES_INLINE];
    bool bytes_one_used;

    struct waiter *waiter;   /* borrowed; NULL unless the request has wait_ms */
    struct refusal *refusal; /* owned: the last refusal while waiting; NULL if there was none */
    /* Time from the request's arrival until the submission that produced the reply was first
     * sent. */
    uint64_t waited_ms;

    /* The remaining fields are used by reads only. */
    uint64_t read_clock_ms; /* the cluster clock at the read point; 0 for a stale read */
    /* When the read stops waiting for the removal of a lease whose TTL has run out; 0: it has not
     * had to wait. */
    uint64_t due_until_ns;
    uint64_t query_ticket;   /* ticket of the QUERY that sent this read to the leader; 0: none */
    uint64_t query_ns;       /* when that QUERY was sent */
    uint64_t query_wait_ns;  /* how long to wait for the QUERY's reply before resending */
    enum status last_status; /* why the read is still unanswered; OK: no reason is recorded */
};

void request_init(struct request *request);

/* Frees the memory that the request owns and resets it, so that request_begin() can reuse it. */
void request_clear(struct request *request);

/* Sets the request up for `asked`: removes duplicate keys and splits a write into parts. Returns
 * TOO_LARGE, and clears the request, if its results could never fit into an origin's window of
 * unconfirmed numbers. */
NODISCARD enum status request_begin(struct request *request, const struct proto_request *asked,
                                    uint64_t deadline_ns);

/* Returns the operation for part `idx`. It points into the client's request. */
struct op request_part_op(const struct request *request, uint32_t idx);

/* Records the state machine's encoded result for part `idx`, copying the bytes. Returns OK if the
 * part is now done, which includes results that say INVALID, LIMIT or DENIED. Otherwise the part
 * stays pending, and the return value is the result's status (such as VOID, FORGOTTEN or
 * ORIGIN_UNKNOWN), or MALFORMED if the bytes are not a result for this part. */
NODISCARD enum status request_part_answer(struct request *request, uint32_t idx,
                                          struct result_decoder *decoder, struct slice bytes);

/* Marks part `idx` as done with the error `status`, without a result from the state machine. */
void request_part_fail(struct request *request, uint32_t idx, enum status status);

/* Saves the refusal that the single part of a request with wait_ms got, and resets that part so
 * that it can be submitted again. */
void request_keep_refusal(struct request *request);

/* Completes the single, pending part of a waiting request with the refusal that
 * request_keep_refusal() saved. */
void request_part_refuse(struct request *request);

static inline bool request_complete(const struct request *request)
{
    return request->parts_done == request->part_count;
}

/* Builds the reply from the results of all parts, which must be done. The reply is valid until
 * request_clear(). */
void request_reply(struct request *request, struct proto_reply *out_reply);

/* Builds a reply to the request that carries only the error `status`. */
void request_error_reply(const struct request *request, enum status status,
                         struct proto_reply *out_reply);

#endif
