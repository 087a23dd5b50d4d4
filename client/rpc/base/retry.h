/* The state machine of one client call: connect, send, receive, and retry where that is safe.
 *
 * It does no I/O: its driver reports each event with the time, and gets back the next action. The
 * class of a status decides whether to retry (see also retry_retryable()):
 *
 *   NOT_DONE  sent again inside the deadline, after a pause that doubles up to RETRY_PAUSE_NS_MAX
 *   MAYBE     final (UNKNOWN): only the node may repeat a request under its own number; reads
 *             change nothing and are asked again
 *   NEVER     final
 *
 *            ┌───────────────── WAIT ◄───────────────┐ not done, time left
 *            ▼                                       │
 *   start ► CONNECT ──► SEND ──► RECEIVE ──answer──► decide ──► FINISH
 *            ▲            │          └──lost: as MAYBE───┘
 *            └────────────┘ a pooled connection that is gone: a fresh one, at once
 *
 * client.c, pipeline.c and watch.c drive it with blocking I/O, and a simulation with events. */
#ifndef CLIENT_RPC_BASE_RETRY_H_
#define CLIENT_RPC_BASE_RETRY_H_

#include <stdint.h>

#include "fsm/base/rng.h"
#include "fsm/base/status.h"
#include "fsm/base/units.h"

/* The pause before the first retry. It is short because a node restarts in tens of milliseconds. */
#define RETRY_PAUSE_NS_MIN (5 * NS_PER_MS)
/* The longest pause between two attempts. It is short enough for a call to try several times within
 * its deadline while a leader is being elected. */
#define RETRY_PAUSE_NS_MAX (500 * NS_PER_MS)

/* What the code that performs a call's I/O must do next, as decided by the retry state machine. */
enum retry_action {
    /* Get a connection: one from the pool, or a new one if `retry.fresh` is set. */
    RETRY_ACTION_CONNECT,
    RETRY_ACTION_SEND, /* send the request, all of it */
    /* Wait for the reply that has the request's id, until the deadline. */
    RETRY_ACTION_RECEIVE,
    /* Pause until `retry.wait_until_ns`, before the next attempt. */
    RETRY_ACTION_WAIT,
    RETRY_ACTION_FINISH, /* the call is over; `retry.status` holds its result */
};

/* The result of a call's last I/O action (enum retry_action), which the caller reports to
 * retry_step(). */
enum retry_event {
    RETRY_EVENT_CONNECTED,      /* a new connection was opened */
    RETRY_EVENT_REUSED,         /* an idle connection was taken from the pool */
    RETRY_EVENT_CONNECT_FAILED, /* connecting failed; the status says why */
    RETRY_EVENT_SENT,           /* the whole request was written to the socket */
    RETRY_EVENT_SEND_FAILED,    /* the write failed, so the node has no complete request */
    RETRY_EVENT_ANSWERED,       /* a reply arrived, and the connection is still usable */
    RETRY_EVENT_LOST,           /* the connection broke, or the data was not a valid reply */
    RETRY_EVENT_REFUSED,        /* the node refused the connection and executed nothing */
    RETRY_EVENT_TIMED_OUT,      /* no reply arrived before the deadline */
    RETRY_EVENT_WAITED,
};

struct retry {
    uint64_t deadline_ns;
    uint64_t pause_ns; /* length of the next pause, before random jitter */
    uint64_t wait_until_ns;
    struct rng rng;
    enum status status; /* the result of the last attempt */
    bool read_only;
    bool connected; /* true if the current connection can be used again */
    bool pooled;    /* true if the current connection came from the pool */
    bool fresh;     /* true if the next connection must not come from the pool */
};

/* Starts a call and returns its first action. A `read_only` call is repeated even if its reply was
 * lost. `seed` randomizes the pauses, so that callers that failed together do not retry
 * together. */
enum retry_action retry_start(struct retry *retry, uint64_t deadline_ns, bool read_only,
                              uint64_t seed);

/* Advances the call by one event and returns the next action. `status` is used only with the events
 * CONNECT_FAILED, SEND_FAILED, ANSWERED and REFUSED. */
enum retry_action retry_step(struct retry *retry, enum retry_event event, enum status status,
                             uint64_t now_ns);

/* Returns true if a request that failed with `status` was certainly not executed, and may succeed
 * if it is repeated within the call's deadline. */
bool retry_retryable(enum status status);

#endif
