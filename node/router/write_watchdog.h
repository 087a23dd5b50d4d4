/* Notices that this node cannot write although its cluster can, whatever the cause.
 *
 * The node's writes have *stalled* once they have waited for the timeout, under a leader that
 * commits, and the state machine has answered none of them. One answer ends that, so a node that is
 * only slow or busy does not stall. Time in which nothing waits cancels as much waiting time. So a
 * short gap between two failed calls hides nothing, and a node whose callers have left recovers.
 *
 * Pure. A zeroed struct has not stalled. */
#ifndef NODE_ROUTER_WRITE_WATCHDOG_H_
#define NODE_ROUTER_WRITE_WATCHDOG_H_

#include <stdint.h>

struct write_sample {
    bool cluster_commits; /* a live leader serves, and reports no trouble with its commits */
    bool waiting;         /* router_writes_wait() */
    uint64_t answers;     /* of struct router_stats */
    uint64_t timeout_ns;
};

struct write_watchdog {
    uint64_t sampled_ns;
    uint64_t answers;
    uint64_t waited_ns;
    bool stalled;
};

/* Returns true if it is time for another sample. Ask in each turn of the loop. */
bool write_watchdog_is_due(const struct write_watchdog *watchdog, uint64_t now_ns);

void write_watchdog_update(struct write_watchdog *watchdog, const struct write_sample *sample,
                           uint64_t now_ns);

#endif
