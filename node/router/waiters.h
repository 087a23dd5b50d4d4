/* Tracks the requests that wait for a key, and decides which of them to resubmit next.
 *
 * A `take` or `claim` with wait_ms is submitted when it arrives, like any other. When it is refused
 * it waits here, and is submitted again, under a new number, when its key has changed or the grace
 * that the refusal named has ended. Rules:
 *
 *   - A request waits only after a refusal (HELD, TEARDOWN, GRACE, MISMATCH). Any other outcome is
 *     its answer. The router resends an unanswered submission under the same number.
 *   - After a key has changed, its waiters are resubmitted one at a time, in order of arrival, and
 *     only if they could get it: not a claim while another owner holds the key, nor a take while it
 *     is being torn down. So a release costs one submission per node, however many requests wait.
 *   - Every refusal has a position in the log. Only a change after that position wakes the waiter,
 *     even if this node applied the change before the refusal arrived.
 *   - When wait_ms ends, the last refusal is the answer. If a submission is in flight then, its
 *     outcome is the answer instead. A closing node ends all waits early.
 *
 * The order applies only among refused requests. A new request is submitted at once, because it
 * needs a refusal of its own to answer with. So it may win a key before this node learns that the
 * key is free.
 *
 * An `acquire` waits fairly. It waits after each refusal that left a ticket, and is resubmitted
 * when the state machine wakes that ticket, or to renew it (waiters_fair.c). Of a woken acquire and
 * a take or claim of its key, the one that has waited longer is resubmitted first.
 *
 * With `only_new`, the owner's own lease or ticket refuses a request, and leaves it no ticket. It
 * waits all the same. The end of that lease wakes the owner's acquires in order of arrival.
 *
 * A waiting request has exactly one key. With several, some would be granted and expire while the
 * client, unaware of them, waits for the rest; and two clients could wait for each other. Request
 * validation refuses wait_ms with more than one key as INVALID.
 *
 * How the router uses it:
 *
 *   a request with wait_ms arrives      waiters_add
 *   its submission is sent              waiter_sent
 *   it certainly was not executed       waiters_not_sent
 *   the state machine has answered      waiters_answered; true: confirm the number and leave the
 *                                       request alone until waiters_next names it
 *   it is answered or abandoned         waiters_remove
 *   an entry was applied here           waiters_changed, and waiters_wake for each wake-up
 *   a snapshot was installed            waiters_changed_all
 *   after any of these, and on a timer  waiters_next until there is nothing to do
 *
 * A node without a table gets the changes from its leader. While it gets none, no change wakes its
 * waiters. When a stream of changes begins, waiters_changed_all() with the index before the
 * stream's first entry makes up for the missed ones.
 *
 * Every event costs O(log n) in the number of waiters, except waiters_changed_all(), which visits
 * each. Pure. */
#ifndef NODE_ROUTER_WAITERS_H_
#define NODE_ROUTER_WAITERS_H_

#include "client/protocol/protocol.h"
#include "fsm/codec/changes.h"
#include "fsm/codec/types.h"

#define WAITERS_MAX 16384u /* most waiting requests; equal to ROUTER_WAITING_MAX */

/* Most waiting requests that may be resubmitted and unanswered at once. Installing a snapshot wakes
 * the waiters of all keys, and they must leave room for renewals among the UNCONFIRMED_MAX commands
 * that this node may have outstanding. */
#define WAITERS_ASKING_MAX 256u

struct waiters;
struct waiter; /* one waiting request; owned by struct waiters */

struct waiters *waiters_create(void);

/* Frees all waiters, without answering their requests. */
void waiters_destroy(struct waiters *waiters);

/* Registers a take, claim or acquire of one key that has just arrived and is being submitted. It
 * waits until `until_ns`, which must not be after its deadline. Copies the names in `op`;
 * waiters_next() hands `request` back. Returns NULL if WAITERS_MAX requests are waiting already. */
[[nodiscard]] struct waiter *waiters_add(struct waiters *waiters, const struct op *op,
                                         uint64_t now_ns, uint64_t until_ns, void *request);

/* Lets a new acquire count as waiting since `arrival`, which this function returned for the last
 * acquire with the same ticket. 0 changes nothing. Returns the waiter's arrival, which is not 0. */
uint64_t waiter_continue(struct waiter *waiter, uint64_t arrival);

/* Records that the waiter's current submission was sent to the leader or the local replica. Only
 * the first call for a submission counts, so resends need not be reported. */
void waiter_sent(struct waiter *waiter, uint64_t now_ns);

/* Undoes waiter_sent(), once it is certain that no attempt of the waiter's current submission was
 * or will be executed. */
void waiters_not_sent(struct waiters *waiters, struct waiter *waiter);

/* Records the state machine's answer to the waiter's submission. Returns true if the request was
 * refused and goes on waiting. Returns false if this is its final answer; then only
 * waiter_waited_ms() and waiters_remove() may be called on the waiter. */
[[nodiscard]] bool waiters_answered(struct waiters *waiters, struct waiter *waiter,
                                    const struct keyed_outcome *answer, uint64_t now_ns);

/* Returns the time from the request's arrival until its last submission was first sent, rounded
 * down. The client counts the TTL from when it sent the request plus this time. */
uint64_t waiter_waited_ms(const struct waiter *waiter);

/* Returns true if the request was refused at least once, and its wait is over. Only then may a
 * refusal be the answer, since it tells the client that the key could not be had in that time. */
bool waiter_waited_in_vain(const struct waiter *waiter, uint64_t now_ns);

/* Frees a waiter in any state. Call it when its request was answered or its connection is gone. */
void waiters_remove(struct waiters *waiters, struct waiter *waiter);

/* Wakes the waiters of the keys that an applied log entry has changed. */
void waiters_changed(struct waiters *waiters, const struct changes *changes);

/* Passes on a wake-up of the log entry at `index`. One with an owner wakes that owner's acquires of
 * the key. One without says that the key's last permit has ended, and wakes its takes and
 * claims. */
void waiters_wake(struct waiters *waiters, uint64_t index, const struct wakeup *wakeup);

/* Returns true during the pause that waiters_fair.c describes. Only waiters_next() ends it. */
bool waiters_are_pausing(const struct waiters *waiters);

/* Returns true if acquires with the namespace, key and owner of `op` wait for that pause to end. */
bool waiters_pause_for(const struct waiters *waiters, const struct op *op);

/* Returns the request of a waiting acquire with the namespace, key and owner of `op`, or NULL. */
void *waiters_ticket_user(const struct waiters *waiters, const struct op *op);

/* Wakes all waiters, because any key may have changed up to log index `index`, as after installing
 * a snapshot. */
void waiters_changed_all(struct waiters *waiters, uint64_t index);

enum waiters_step {
    WAITERS_STEP_NONE, /* nothing to do until the next event or waiters_next_timer_ns() */
    /* Submit the waiting request again, as a new command. */
    WAITERS_STEP_SUBMIT,
    /* Answer the request now, and drop its unsent submission: its wait is over or the node is
     * closing. */
    WAITERS_STEP_ANSWER,
};

/* Returns what the router has to do next and, unless that is NONE, stores the request concerned in
 * *out_request. After ANSWER, only waiters_remove() may be called on that request's waiter. */
enum waiters_step waiters_next(struct waiters *waiters, uint64_t now_ns, void **out_request);
uint64_t waiters_next_timer_ns(const struct waiters *waiters);

/* Ends all waits because the node is closing. waiters_next() then returns ANSWER for the requests
 * that were waiting. */
void waiters_close(struct waiters *waiters);

struct waiters_stats {
    /* Gauge: requests that may wait for a key (wait_ms), including those in flight. */
    uint64_t waiting;
    uint64_t fair;        /* gauge: the acquires among them */
    uint64_t submissions; /* resubmissions after a refusal */
    uint64_t in_vain;     /* waits that ended with a refusal */
};
void waiters_stats(const struct waiters *waiters, struct waiters_stats *out_stats);

#endif
