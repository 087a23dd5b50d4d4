/* Replication lag, measured in time: how long a log position takes to reach a moving target.
 *
 * A count of entries says little: a healthy follower under full load is thousands of entries behind
 * for a few milliseconds, and a stuck one in a calm cluster is three behind for ever. So the target
 * is noted with the time, and noted again when the position has reached it. The position is behind
 * once that takes the timeout, and stays so until it reaches the present target, or a noted one
 * within half of it. The gap between the two keeps the answer from flapping.
 *
 * Pure. A zeroed struct is a position that is caught up. */
#ifndef NODE_ROUTER_LAG_H_
#define NODE_ROUTER_LAG_H_

#include <stdint.h>

#include "fsm/base/units.h"

struct lag {
    /* The log index that the node is being timed to reach: the target when it was last sampled. 0:
     * the node has caught up. */
    uint64_t mark_index;
    uint64_t mark_ns;
    /* How long the node took to reach the previous sample of its target log index. */
    uint64_t took_ns;
    bool behind;
};

/* Updates the measurement of how long a node's log index (`index`) takes to reach a moving target,
 * such as the commit index. Call it several times per `timeout_ns`. The target may decrease, as
 * when a log is truncated. */
void lag_update(struct lag *lag, uint64_t target_index, uint64_t index, uint64_t timeout_ns,
                uint64_t now_ns);

/* Returns by how much time the measured log index trails its target (such as the commit index), or
 * 0 if it has caught up. */
uint64_t lag_ns(const struct lag *lag, uint64_t now_ns);

#endif
