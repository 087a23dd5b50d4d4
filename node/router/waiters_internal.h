/* State shared by waiters.c, which has the life of a waiter and the turns of takes and claims, and
 * waiters_fair.c, which decides when an `acquire` asks again. */
#ifndef NODE_ROUTER_WAITERS_INTERNAL_H_
#define NODE_ROUTER_WAITERS_INTERNAL_H_

#include "fsm/base/heap.h"
#include "fsm/base/list.h"
#include "fsm/base/tree.h"
#include "node/router/waiters.h"

#define ORDER_LEN    8u  /* bytes of a waiter's arrival number in a tree key */
#define SEEN_LEN     12u /* bytes of a log position in a tree key */
#define NAME_LEN_MAX (KEY_LEN_MAX + 1u + NAMESPACE_LEN_MAX)

/* Bytes in a waiting claim's sort key (waiter.owner_key) besides the owner's name: the destroy
 * flag, a 0 byte and the arrival number. */
#define OWNER_KEY_LEN_REST (1u + 1u + ORDER_LEN)

enum waiter_state {
    WAITER_STATE_ASKING,
    WAITER_STATE_PARKED,
    WAITER_STATE_READY,
    WAITER_STATE_DONE,
};

struct queue {
    struct tree_node node; /* in waiters.queues, keyed by `name` */
    /* Links this queue into the list waiters.changed while one of its requests may be due for
     * resubmission. */
    struct list changed;
    struct tree parked; /* refused waiters, by log position of the refusal, then arrival */
    struct tree takes;  /* takes that are ready for resubmission, by arrival */
    struct tree claims; /* claims that are ready for resubmission, by arrival */
    /* A second index of the claims that are ready for resubmission, sorted by destroy flag, owner
     * and arrival. It finds the claims of the key's current holder. */
    struct tree claims_by_owner;
    struct tree fair; /* acquires in any state, by owner and arrival */
    /* Borrowed: the resubmitted take or claim that has no answer yet, or NULL. A key has only one
     * at a time. */
    struct waiter *asking;
    struct list waiters; /* all waiters for this key, in any state */

    struct position changed_at; /* log position of the key's last change */
    /* The log position as of which this queue knows the key's lease state and holder. */
    struct position known_at;
    enum lease_state state; /* state of the key's lease; 0: free or unknown */
    uint32_t holder_len;
    uint8_t holder[OWNER_LEN_MAX];

    uint8_t name[]; /* the key, a 0 byte, and the namespace; neither contains a 0 */
};

struct waiter {
    struct queue *queue; /* borrowed: the queue of the key that this request waits for */
    /* Link in the list of all requests that wait for the same key. */
    struct list link;
    void *request; /* borrowed: the request that waits, as given to waiters_add() */
    /* Node in one of the queue's trees: the refused waiters, or the takes or claims ready to
     * retry. */
    struct tree_node place;
    /* Node in the queue's tree `claims_by_owner` or, for an acquire, `fair`. */
    struct tree_node by_owner;
    struct heap_node timer;
    uint64_t timer_ns;
    /* Its arrival number or, if it continues a ticket, that of the ticket's first acquire. */
    uint64_t arrival;
    uint64_t arrived_ns;
    uint64_t until_ns;
    uint64_t sent_ns; /* when the current submission was first sent; valid if `sent` */
    bool sent;
    bool refused;
    bool is_behind_own; /* its own owner's lease or ticket was the last to refuse it */
    bool take;
    bool resubmitted; /* a submission other than the first is in flight */

    /* True for an acquire. The other fields of this group are used only then. */
    bool fair;
    bool continues;             /* it continues the wait of an earlier acquire */
    bool has_namesakes;         /* its owner has refused it, or another call had drawn its ticket */
    struct list ready;          /* link in one of the lists of `waiters` while it is ready */
    uint64_t ticket_ttl_ns;     /* how long its ticket lasts after each refusal */
    struct position refused_at; /* log position of its last refusal */
    struct position woken_at;   /* log position of its last wake-up */

    enum waiter_state state;
    /* The waiter's sort key: the log position of its last refusal, then its arrival number. The
     * tree of refused waiters sorts by all of it, the trees of waiters that are ready to retry only
     * by the arrival number. */
    uint8_t order[SEEN_LEN + ORDER_LEN];
    uint32_t owner_len;
    /* Sort key in the queue's index of claims by owner: the destroy flag, the owner, a 0 byte, and
     * the arrival number. */
    uint8_t owner_key[];
};

struct waiters {
    struct tree queues;
    /* The per-key queues in which a waiting request may be due for resubmission. */
    struct list changed;
    struct list woken;    /* acquires that may be granted now */
    struct list renewing; /* acquires that ask again only to renew their tickets */
    struct list paused;   /* woken acquires that have namesakes */
    uint64_t resume_ns;   /* when those join `woken`; 0 if that is not set yet */
    struct heap timers;
    uint64_t order_last;
    /* Number of waiting requests that were resubmitted and are still unanswered. */
    uint32_t asking;
    bool closing;
    struct waiters_stats stats;
};

/* --- waiters_fair.c */

/* Makes a new waiter a fair one, for the acquire `op`. fair_remove() undoes that. */
void fair_add(struct waiters *waiters, struct waiter *waiter, const struct op *op);
void fair_remove(struct waiters *waiters, struct waiter *waiter);

/* Parks a waiter whose ticket was written at `position`. Returns when to renew that ticket, or
 * UINT64_MAX if it outlasts the wait. */
uint64_t fair_refused(struct waiters *waiters, struct waiter *waiter, struct position position,
                      uint64_t now_ns);

/* Makes a parked waiter ready, in order to renew its ticket. */
void fair_renew(struct waiters *waiters, struct waiter *waiter);

/* Makes the waiters of one owner ask again, unless they were refused after `position`. */
void fair_wake(struct waiters *waiters, struct queue *queue, struct slice owner,
               struct position position);

/* Makes all waiters of the key ask again, because wake-ups up to `position` may have been lost. */
void fair_wake_all(struct waiters *waiters, struct queue *queue, struct position position);

/* Sets the end of the pause of the waiters in `paused`, or resumes them if it has come. */
void fair_time_pause(struct waiters *waiters, uint64_t now_ns);

/* Returns true if this owner's first waiter for the queue's key is ready, and has namesakes. */
bool fair_is_ready_namesake(const struct queue *queue, struct slice owner);

/* Returns the ready waiter to resubmit next, or NULL. */
struct waiter *fair_next(struct waiters *waiters);

/* Returns the earliest of this owner's waiters that may be using the owner's ticket, or NULL. */
struct waiter *fair_ticket_user(const struct queue *queue, struct slice owner);

#endif
