/* Who waits for which key, and whose turn it is.
 *
 * A `take` or `claim` with wait_ms is submitted when it arrives, like any other. When it is refused
 * it waits here, and is submitted again, under a new number, when its key has changed or the grace
 * that the refusal named has ended. Rules:
 *
 *   - Only a refusal is waited for (HELD, TEARDOWN, GRACE, MISMATCH). Anything else is the answer;
 *     a submission without an answer is repeated by the router under its own number.
 *   - A key that has changed is asked for by one waiter at a time, in order of arrival, and only by
 *     one who can have it: not by a claim while another owner holds the key, nor by a take while it
 *     is being torn down. So a release costs one submission for each node, however many wait.
 *   - Every refusal has a place in the log. A change behind that place wakes the waiter, also where
 *     the change was applied here before the refusal arrived; one that the refusal has seen does
 *     not.
 *   - When wait_ms ends the last refusal is the answer, unless a submission was sent and is not
 *     answered: then its outcome is. A node that closes ends the wait before.
 *
 * Order holds among those who were refused. The first submission of a newcomer waits for nobody,
 * since only a refusal of its own can be its answer; so it may win a key of which this node has not
 * heard yet that it is free.
 *
 * One key only: of several, some would be granted and run out while the caller, who does not know
 * yet, waits for the others; and two callers could wait for each other. Whoever reads requests
 * refuses wait_ms with more than one key as INVALID.
 *
 * How the router uses it:
 *
 *   a request with wait_ms arrives      waiters_add
 *   its number is sent to somebody      waiter_sent
 *   none of that was or will be done    waiters_not_sent
 *   the state machine has answered      waiters_answered; true: confirm the number and leave the
 *                                       request alone until waiters_next names it
 *   it is answered, or nobody wants it  waiters_remove
 *   an entry was applied here           waiters_changed
 *   a snapshot was installed            waiters_changed_all
 *   after any of these, and in time     waiters_next until there is nothing to do
 *
 * A node without a table has its leader send it the changes. While it hears of none its waiters
 * rest; when a stream of changes begins, waiters_changed_all with the index before its first entry
 * makes up for what was missed.
 *
 * Every event costs O(log n) of all who wait; only waiters_changed_all looks at each. Pure. */
#ifndef NODE_ROUTER_WAITERS_H_
#define NODE_ROUTER_WAITERS_H_

#include "client/protocol/protocol.h"
#include "fsm/changes.h"
#include "fsm/types.h"

#define WAITERS_MAX 16384u /* as many as the router has requests that are not numbered */

/* Submitted again at one time. A new state wakes all keys at once, and renewals must find room
 * among the UNCONFIRMED_MAX numbers of this node. */
#define WAITERS_ASKING_MAX 256u

struct waiters;
struct waiter; /* one request; owned by the waiters */

struct waiters *waiters_create(void);

/* Whoever still waits is forgotten. */
void waiters_destroy(struct waiters *waiters);

/* A take or claim of one key has arrived and is being submitted; it waits until `until_ns`, which
 * is not later than its deadline. Copies the names. `request` comes back from waiters_next. NULL:
 * there are WAITERS_MAX (the request is OVERLOADED). */
NODISCARD struct waiter *waiters_add(struct waiters *waiters, const struct op *op, uint64_t now_ns,
                                     uint64_t until_ns, void *request);

/* Its present submission leaves this node, or goes to the replica here. Repeats need not be told:
 * the first one counts. */
void waiter_sent(struct waiter *waiter, uint64_t now_ns);

/* It is certain that no sending of its present submission was or will be done: as if there had been
 * none. */
void waiters_not_sent(struct waiters *waiters, struct waiter *waiter);

/* The state machine has answered its submission. True: it was refused and waits on. False: this is
 * the answer to the request, and only waiter_waited_ms and waiters_remove may follow. */
NODISCARD bool waiters_answered(struct waiters *waiters, struct waiter *waiter,
                                const struct keyed_outcome *answer, uint64_t now_ns);

/* How long after its arrival the last submission was first sent, fraction cut: the holder counts
 * the TTL from when it sent the request plus this. */
uint64_t waiter_waited_ms(const struct waiter *waiter);

/* True when it was refused before. If its present submission ends without having been done, that
 * refusal is the answer, not the error. */
bool waiter_refused(const struct waiter *waiter);

/* The request was answered or its connection is gone, in whatever state it is. */
void waiters_remove(struct waiters *waiters, struct waiter *waiter);

/* An entry was applied. */
void waiters_changed(struct waiters *waiters, const struct changes *changes);

/* Any key may have changed in any entry up to this one. */
void waiters_changed_all(struct waiters *waiters, uint64_t index);

enum waiters_step {
    WAITERS_STEP_NONE,   /* until the next event or waiters_next_timer_ns */
    WAITERS_STEP_SUBMIT, /* submit it again under a new number */
    WAITERS_STEP_ANSWER, /* its wait is over, or the node closes; take back what was not sent */
};

/* *out_request is written unless it is NONE. After ANSWER only waiters_remove may follow. */
enum waiters_step waiters_next(struct waiters *waiters, uint64_t now_ns, void **out_request);
uint64_t waiters_next_timer_ns(const struct waiters *waiters);

/* The node closes: nobody waits any more, and waiters_next answers those who do. */
void waiters_close(struct waiters *waiters);

struct waiters_stats {
    uint64_t waiting;     /* gauge: requests with wait_ms, also while they are submitted */
    uint64_t submissions; /* again, after a refusal */
    uint64_t in_vain;     /* waits that ended with a refusal */
};
void waiters_stats(const struct waiters *waiters, struct waiters_stats *out_stats);

#endif
