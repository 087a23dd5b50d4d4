/* Decides which of a client's threads may search for a node (dial.h), so that its dials do not grow
 * with its callers.
 *
 * A thread that needs a connection waits in a lane, behind the calls that began before its own. The
 * wait ends with a turn to search, with a connection that another call no longer needs, or with the
 * result of another thread's search. Each lane has turns and pauses of its own:
 *
 * - While nodes answer, a few searches run at once, and more if the round trip is long.
 * - After a search has failed, one runs at a time, with pauses that grow with the failed dials.
 * - A search that hangs holds up the next one only briefly.
 * - Once the client has many connections, it opens few more while idle ones keep coming.
 *
 * The caller holds FORK_LOCK_REMOTE for each function but search_queue_await(). */
#ifndef CLIENT_RPC_REMOTE_SEARCH_QUEUE_H_
#define CLIENT_RPC_REMOTE_SEARCH_QUEUE_H_

#include <semaphore.h>
#include <stdint.h>

#include "fsm/base/list.h"
#include "fsm/base/status.h"

#define SEARCH_PATH_COUNT 4u

/* An idle connection goes to the first lane in which a thread can use it. */
enum search_lane {
    SEARCH_LANE_RENEWAL, /* what keeps a lease alive */
    SEARCH_LANE_CALL,    /* other calls that the node answers at once, such as a release */
    SEARCH_LANE_WAIT,    /* watches, and calls that may wait at the node */
    SEARCH_LANE_COUNT,
};

/* Where a thread waits. */
struct search_rank {
    enum search_lane lane;
    uint64_t since_ns; /* when its call began; 0 for a watch */
};

/*   OUT ──► WAITING ──► SEARCHING      search_queue_leave() leads from each state to OUT.
 *              ├──────► GIVEN
 *              └──────► ANSWERED */
enum search_waiter_state {
    SEARCH_WAITER_OUT,
    SEARCH_WAITER_WAITING,
    SEARCH_WAITER_SEARCHING,
    SEARCH_WAITER_GIVEN,    /* the thread owns the idle connection `conn` */
    SEARCH_WAITER_ANSWERED, /* another thread's search has ended with `status` */
};

/* One thread in the queue. It sets the first three fields, and zeroes the rest. */
struct search_waiter {
    struct search_rank rank;
    bool takes_idle;       /* true if a connection that has carried calls will do */
    uint64_t silent_epoch; /* the epoch of the silent connection that is to be replaced, or 0 */

    enum search_waiter_state state;
    uint64_t state_ns; /* when the thread began to wait, or to search */
    bool is_alone;     /* no other search of its lane was running when this one began */
    int conn;
    enum status status;

    struct list link;
    sem_t bell;       /* wakes the thread */
    uint64_t wake_ns; /* when it wakes by itself; 0 once it is awake or the bell has rung */
};

struct search_queue {
    struct search_queue_lane {
        struct list waiting;
        unsigned running;
        unsigned failed_dials; /* since a node with a leader last answered */
        unsigned given_count;  /* the idle connections on offer since its latest search began */
        uint64_t begun_ns;     /* when its latest search began */
        uint64_t paused_ns;    /* no search begins before this time */
        uint64_t supplied_ns;  /* until when it can expect more idle connections */
    } lanes[SEARCH_LANE_COUNT];
    unsigned waiting_count; /* of all lanes */
    unsigned silent_count;  /* those of them with a silent connection to replace */
    uint64_t found_ns;      /* when a search last found a node with a leader */
    unsigned conn_count;    /* the client's connections then; 0 if that node has failed since */
    uint64_t round_trip_ns; /* to that node */
    uint64_t found_count;
    uint64_t paths_ns[SEARCH_PATH_COUNT]; /* search_find.path_ns of the latest searches */
    uint64_t call_ns;  /* how long the latest call took that did not wait at the node */
    uint64_t write_ns; /* the quickest write so far; 0 before the first */
};

/* Also makes a forked child forget its parent's threads. */
void search_queue_init(struct search_queue *queue);

/* Puts a thread that is OUT into its lane. It may be SEARCHING at once. */
void search_queue_join(struct search_queue *queue, struct search_waiter *waiter, uint64_t now_ns);

/* Sleeps while the thread is WAITING, and returns its new state. Returns OUT if `deadline_ns` has
 * passed or one of `interrupt_fds` (0: none) is readable first. This is a cancellation point, so
 * the thread needs a cleanup handler that leaves the queue. */
enum search_waiter_state search_queue_await(struct search_queue *queue,
                                            struct search_waiter *waiter, uint64_t deadline_ns,
                                            const int interrupt_fds[2]);

/* Ends the thread's wait or its turn. */
void search_queue_leave(struct search_queue *queue, struct search_waiter *waiter, uint64_t now_ns);

bool search_queue_has_waiters(const struct search_queue *queue, enum search_lane lane);

/* Gives an idle connection to a waiting thread. Returns false if none can use it. `call_ns` is how
 * long its last call took, or 0 if that may have waited at the node. */
bool search_queue_give(struct search_queue *queue, int conn, uint64_t call_ns, uint64_t now_ns);

/* Records that a write was answered after `write_ns`. */
void search_queue_note_write(struct search_queue *queue, uint64_t write_ns);

/* What a search has found: a node that has a leader. */
struct search_find {
    uint64_t epoch;      /* the client's, now that it has that node */
    unsigned conn_count; /* its connections of that epoch */
    uint64_t login_ns;   /* the shortest round trip of their logins */
    uint64_t path_ns;    /* the new connection's round trip, as the kernel has measured it */
};

/* Ends all pauses. The threads with a silent connection of an earlier epoch are ANSWERED with OK.
 */
void search_queue_note_found(struct search_queue *queue, const struct search_find *find,
                             uint64_t now_ns);

/* Records that the search of `waiter` has dialled `dial_count` times and found no leader. */
void search_queue_note_failure(struct search_queue *queue, const struct search_waiter *waiter,
                               unsigned dial_count);

/* Records that the search of `waiter` has ended with a `status` that any other would get too. The
 * threads that were waiting when it began are ANSWERED with it. */
void search_queue_note_refusal(struct search_queue *queue, const struct search_waiter *waiter,
                               enum status status);

/* Records that the client's node has failed or is silent. */
void search_queue_note_trouble(struct search_queue *queue);

#endif
