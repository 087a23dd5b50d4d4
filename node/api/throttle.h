/* Slows down the guessing of secrets, on all ports together.
 *
 * Each source may fail THROTTLE_BURST times at once, and then once in THROTTLE_INTERVAL_NS. Beyond
 * that its attempts wait in one queue, over however many connections they come, and each failure
 * holds up those behind it. Sources are hashed into a fixed table, so memory is bounded and no
 * number of addresses gets more than THROTTLE_BUCKETS times that rate. */
#ifndef NODE_API_THROTTLE_H_
#define NODE_API_THROTTLE_H_

#include "fsm/base/hash.h"
#include "fsm/base/list.h"
#include "fsm/base/slice.h"
#include "fsm/base/units.h"
#include "node/os/loop.h"

#define THROTTLE_BURST       10u
#define THROTTLE_INTERVAL_NS (200 * NS_PER_MS)
#define THROTTLE_BUCKETS     1024u

struct throttle;

/* An attempt that waits for its turn, embedded in the caller's struct. */
struct throttle_wait {
    void (*on_turn)(struct throttle_wait *wait);
    bool fails;       /* the attempt's secret is wrong */
    struct list link; /* private */
};

/* `key` must be secret, so that nobody can choose a source that shares another's queue. */
struct throttle *throttle_create(struct loop *loop, const struct hash_key *key);

/* No attempt may be waiting. */
void throttle_destroy(struct throttle *throttle);

/* Returns true if the attempt may be answered now. Otherwise queues it, and calls wait->on_turn
 * later, from a timer. */
[[nodiscard]] bool throttle_admit(struct throttle *throttle, struct slice source,
                                  struct throttle_wait *wait);

/* Takes an attempt out of its queue. Does nothing if `wait` is zeroed or in no queue. */
void throttle_cancel(struct throttle_wait *wait);

#endif
