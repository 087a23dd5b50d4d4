/* State shared by the router's files: router.c handles requests, router_jobs.c sends and settles
 * numbered commands (jobs), and router_waits.c lets refused requests wait. */
#ifndef NODE_ROUTER_ROUTER_INTERNAL_H_
#define NODE_ROUTER_ROUTER_INTERNAL_H_

#include "fsm/base/heap.h"
#include "fsm/base/rng.h"
#include "node/router/barriers.h"
#include "node/router/router.h"
#include "node/router/window.h"

/* Most jobs at once: enough for a full window of the current origin, one of the previous origin,
 * and the job that opens an origin. */
#define ROUTER_JOBS_MAX 4096u
#define ROUTER_POOL_MAX 1024u /* most freed requests kept for reuse */

/* A request is large if its results may take more bytes than this, or if it has several parts. */
#define ROUTER_LARGE_LEN (64u * 1024u)

#define ROUTER_SENDINGS_TRACKED 64u /* attempts tracked per job: the bits of job.open */

_Static_assert((ROUTER_JOBS_MAX & (ROUTER_JOBS_MAX - 1)) == 0, "a ticket's slot is a mask");
_Static_assert(ROUTER_JOBS_MAX > 2 * UNCONFIRMED_MAX, "two windows and an opening fit");

enum job_kind {
    JOB_KIND_PART,   /* executes one part of a client's request */
    JOB_KIND_SETTLE, /* settles the number of a part whose outcome the client did not learn */
    JOB_KIND_OPEN,   /* obtains a new origin from the state machine */
};

enum job_state {
    JOB_STATE_FREE,
    JOB_STATE_WAITING, /* numbered, but its request already has the most parts in flight */
    JOB_STATE_READY,   /* to be sent as soon as a leader is known */
    JOB_STATE_SENT,
    /* The last attempt was refused or lost. The job is resent at `timer_ns`, or when the leader
     * changes. */
    JOB_STATE_PAUSED,
    /* The state machine forgot the job's origin. The job waits for a number under the next
     * origin. */
    JOB_STATE_RENUMBER,
    JOB_STATE_ANSWERED, /* has its result; kept until the reply is delivered */
};

struct job {
    struct list link;
    struct heap_node timer;
    uint64_t timer_ns;
    enum job_kind kind;
    enum job_state state;
    uint64_t id; /* the id in this job's tickets; the low bits are its index in router.slots */
    uint64_t origin;
    uint64_t sequence;
    uint64_t nonce; /* JOB_KIND_OPEN only: the random value sent with the last attempt */

    uint32_t attempts;   /* how many times the command was sent */
    uint64_t open;       /* one bit per attempt, set while that attempt may have been executed */
    uint32_t open_first; /* the attempt that the lowest bit of `open` stands for */
    bool untracked;      /* an attempt too old to fit in `open` may have been executed */
    uint64_t sent_peer;  /* the peer that the last attempt went to; 0: the local replica */
    uint64_t sent_term;
    uint64_t sent_ns;
    void *proposal; /* borrowed: the last attempt while the local replica holds it, else NULL */
    uint64_t pause_ns;
    uint64_t silence_ns;
    enum status last_status; /* why the last refused attempt was refused; OK: none was */

    /* The request that a JOB_KIND_PART belongs to, until that is abandoned or delivered. */
    struct request *request;
    uint32_t part;
    bool fed; /* job_feed() was called, so the job counts in its request's parts_sending */
    struct hold hold;
};

struct router {
    router_withdraw_cb withdraw;
    void *withdraw_ctx;
    struct list queue;       /* small writes that wait for a number, in order of arrival */
    struct list queue_large; /* large writes that wait for numbers, in order of arrival */
    /* While the first large request does not fit into the window, small ones may overtake it. These
     * fields sum up the numbers and result bytes that they took, which must leave room for it. */
    uint64_t passed_order; /* timer_order of the large request being overtaken */
    uint64_t passed_count;
    uint64_t passed_len;
    struct list held;
    struct list numbered;
    struct list answered;
    struct list delivering;
    struct list pool;
    uint32_t pool_count;
    struct heap deadlines;
    uint64_t order_last;

    struct job *slots[ROUTER_JOBS_MAX]; /* owned; allocated on first use, then reused */
    struct list free_jobs;
    uint32_t slot_count;
    uint32_t job_count; /* jobs in use */
    uint64_t generation;
    struct list waiting;
    struct list ready;
    struct list ready_settles; /* ready SETTLE and OPEN jobs, which are sent before any part */
    struct list sent;
    struct list paused;
    struct list renumber;
    struct list answered_jobs;
    struct heap retries;

    uint64_t origin; /* the origin under which new parts are numbered; 0: none is open */
    struct job *opening;
    struct window window;
    struct barriers holds;
    bool holds_shrunk; /* a settle has ended, so the held requests must be checked again */

    struct route route;
    bool forwards_held;
    bool cuts_finely;
    bool route_is_fast; /* the last full-size part was answered within ROUTER_SLOW_NS */
    struct read_queue reads;
    struct waiters *waiters; /* owned */
    struct rng rng;
    struct result_decoder *decoder;
    bool closing;
    bool ended;
    struct router_stats stats;
};

/* --- router_jobs.c */

void jobs_init(struct router *router);
void jobs_deinit(struct router *router);

static inline uint32_t jobs_free(const struct router *router)
{
    return ROUTER_JOBS_MAX - router->job_count;
}

/* Creates a job for one part of a request and gives it the next number. The job is not sent before
 * job_feed(). */
void job_number(struct router *router, struct request *request, uint32_t part);

/* Releases a numbered part for sending. It is sent as soon as a leader is known. */
void job_feed(struct router *router, struct job *job);

/* Detaches an unanswered part from its request, and settles, confirms or drops its number. Returns
 * UNKNOWN if the part may have been executed, else the status of its last refusal (OK: none). */
enum status job_give_up(struct router *router, struct job *job);

/* Ends an answered part after its reply was delivered or lost. Settles its number if `settle` is
 * true (the client did not learn of a grant) and that is still possible; otherwise confirms it. */
void job_delivered(struct router *router, struct job *job, bool settle);

/* Gives new numbers to parts whose origin was forgotten. If there is no origin, starts opening one
 * when such parts exist or `origin_wanted` is true. */
void jobs_pump(struct router *router, bool origin_wanted);

/* Stores the next PROPOSE or FORWARD effect. Returns false if no job can be sent now. */
bool jobs_next_effect(struct router *router, uint64_t now_ns, struct router_effect *out_effect);

void jobs_set_route(struct router *router);
void jobs_tick(struct router *router, uint64_t now_ns);
void jobs_end(struct router *router);

/* --- router_waits.c */

bool waits_have_room(const struct router *router);

/* Call when the state machine has answered a part. Returns true if the request has wait_ms, was
 * refused, and goes on waiting; the caller then confirms the part's number. */
bool waits_on(struct router *router, struct request *request, uint64_t now_ns);

/* Ends a part that got no answer with `status`. If the part certainly was not executed and the
 * waiting request was refused earlier, that refusal is the answer instead. A closing node always
 * reports `status`, since the client could go on waiting at another node. */
void waits_part_fail(struct router *router, struct request *request, uint32_t part,
                     enum status status);

/* Removes the waiter of a request that has been answered, if it has one. */
void waits_end(struct router *router, struct request *request);

/* Queues the waiting requests that are due for resubmission, and answers those whose wait has
 * ended. */
void waits_next(struct router *router, uint64_t now_ns);

/* --- router.c */

/* Call when a part was answered or has failed. Releases the request's next parts for sending, and
 * queues the reply once all parts are done. */
void router_part_done(struct router *router, struct request *request);

/* Answers a request without waiting any longer: its deadline has passed or, if `closing`, the node
 * is shutting down. */
void router_expire(struct router *router, struct request *request, bool closing);

#endif
