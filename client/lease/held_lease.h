/* What an owner may believe about one of its leases, by its own clock and without asking.
 *
 * A holder counts from the moment before it sent a request and gives its lease up 1 % of the TTL
 * early (docs/protocol.md, part 3); the node counts from later and to the end. So "is it still
 * mine" needs no round trip, and is never yes when somebody else was granted the key, but for a
 * `take` that the holder has not heard of yet. Three things make it more than a subtraction:
 *
 *   answers overtake each other    the one with the higher log position counts, whenever it comes;
 *                                  one that was asked for after the newest answer always counts,
 *                                  for the log may begin anew (restore, recovery, a new cluster)
 *   a write may shorten a lease    while it is unanswered, or ended UNKNOWN and nothing sent after
 *                                  that has been answered, the smaller deadline counts
 *   a renewal may fail             the lease is in jeopardy, and lost when its deadline passes
 *
 *            granted                    a renewal failed
 *    NONE ────────────► SAFE ◄────────────────────────► JEOPARDY
 *                        │ ▲        renewed                │
 *              deadline, │ │ RENEWED with the same token,  │ deadline,
 *               verdict  ▼ │ after the deadline only       ▼ verdict
 *                        LOST ◄────────────────────────────┘
 *
 * Pure: time comes in. Times are CLOCK_BOOTTIME in nanoseconds, which counts suspend. One thread at
 * a time. Who drives it: the keeper, the simulation and the load of the chaos tests. */
#ifndef CLIENT_LEASE_HELD_LEASE_H_
#define CLIENT_LEASE_HELD_LEASE_H_

#include "fsm/types.h"

#define HELD_LEASE_OPEN_MAX 8u /* writes that may still shorten it; more are taken together */

enum held_lease_state {
    HELD_LEASE_STATE_NONE, /* never had it, or let it go */
    HELD_LEASE_STATE_SAFE,
    HELD_LEASE_STATE_JEOPARDY, /* still held, but the last renewal failed */
    HELD_LEASE_STATE_LOST,
};

/* A write whose effect is not known yet, and until when the lease would last by it alone. */
struct held_lease_open {
    uint64_t number;
    uint64_t until_ns;
    uint64_t ended; /* UNKNOWN, when so many writes had been asked; 0: it has not */
};

struct held_lease {
    enum held_lease_state state;
    enum held_lease_state reported; /* by held_lease_news */
    uint64_t reported_token;        /* with that */
    uint64_t lost_token;            /* of a loss that was not told yet, but may be over; 0: none */
    bool is_final;                  /* lost by a verdict: no renewal brings it back */
    uint64_t token;
    struct position position; /* of the newest answer */
    uint64_t until_ns;        /* by that answer */
    uint64_t ttl_ms;
    uint64_t renew_ns;
    uint64_t asked;    /* writes so far */
    uint64_t received; /* of these, when the newest answer came */
    uint64_t let_go;   /* answers to writes up to this one bring nothing back */
    struct held_lease_open open[HELD_LEASE_OPEN_MAX];
    unsigned open_count;
};

void held_lease_init(struct held_lease *lease);

/* Has `a` a later place in one log than `b`? */
bool held_lease_is_later(struct position a, struct position b);

/* A take, claim, renewal or heartbeat of this key by this owner is about to be written. Returns the
 * number by which its end is told; each ends exactly once. */
uint64_t held_lease_ask(struct held_lease *lease, uint64_t sent_ns, uint64_t ttl_ms);

/* What was asked, and what came of it. */
struct held_lease_answer {
    uint64_t number;
    uint64_t sent_ns;
    uint64_t waited_ms; /* that the node let it wait before it was first submitted; 0: not at all */
    uint64_t ttl_ms;
    const struct outcome *outcome;
    struct position position;
    struct slice owner; /* who asked: a refusal may name it as the holder */
};

/* It was answered with an outcome; UNKNOWN and UNAVAILABLE of a single key count as below. */
void held_lease_answered(struct held_lease *lease, const struct held_lease_answer *answer);

/* It ended UNKNOWN: it may have been done, or may still be. */
void held_lease_unknown(struct held_lease *lease, uint64_t number);

/* It was certainly not done. */
void held_lease_not_done(struct held_lease *lease, uint64_t number);

/* A release is about to be written: from now on it is not ours, whatever comes of it. */
void held_lease_let_go(struct held_lease *lease);

/* Until when it may be believed to be ours; 0: it is not. */
uint64_t held_lease_until_ns(const struct held_lease *lease);
bool held_lease_believes(const struct held_lease *lease, uint64_t now_ns);

/* Looks at the deadline: what can't be believed any more is lost from now on. Before an answer is
 * taken: its owner has stopped believing, and only the token that he knew brings it back. */
void held_lease_expire(struct held_lease *lease, uint64_t now_ns);

/* When the next renewal is due, later than `now_ns`: each third of the TTL, on a schedule that does
 * not drift with the answers. UINT64_MAX: there is nothing to renew. */
uint64_t held_lease_renew_ns(const struct held_lease *lease, uint64_t now_ns);

/* Is there something that was not told yet? A loss is, also when it is over, and another token. */
bool held_lease_has_news(const struct held_lease *lease);

/* The next state that was not told yet, once each, and in `reported_token` whose; false: there is
 * no news. The deadline is looked at here. */
bool held_lease_news(struct held_lease *lease, uint64_t now_ns, enum held_lease_state *out_state);

#endif
