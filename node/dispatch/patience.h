/* Lets the leader tell a prompt write from a late one.
 *
 * The node that takes an ordered write (op.ordered) may know a time until which the client waits
 * for it: the end of the client's patience. Whatever the client does after giving up, it does later
 * than that. So a write that the leader queues before that time precedes all such writes in the
 * log, and needs no order. One that it queues later may still follow every entry that it had
 * applied by then.
 *
 * A forward names that time on the leader's monotonic clock, which the node asks for. The answer is
 * old when it arrives, so every delay makes the time earlier and the order stricter. */
#ifndef NODE_DISPATCH_PATIENCE_H_
#define NODE_DISPATCH_PATIENCE_H_

#include "node/dispatch/policy_sync.h"

struct patience;

struct patience *patience_create(const struct dispatch_deps *deps,
                                 const struct policy_sync *policy);
void patience_destroy(struct patience *patience);

/* From now on this node asks its leader for the clock once a second. */
void patience_follow_clock(struct patience *patience);

/* Returns a time that the leader's clock reaches no later than this node's reaches `local_ns`.
 * Returns 0 if `local_ns` is 0, or if this leader has not sent its clock. */
uint64_t patience_leader_ns(const struct patience *patience, uint64_t local_ns);

/* Loosens the order of `op` as far as is safe if its client waits until `until_ns` on this node's
 * clock; 0 changes nothing. Call it on the leader, right before proposing the operation. */
void patience_relax(const struct patience *patience, struct op *op, uint64_t until_ns);

/* Call it after applying an entry. */
void patience_applied(struct patience *patience, uint64_t index);

/* Returns true if the payload of this QUERY_REPLY frame was about the clock, and is dealt with. */
bool patience_receive(struct patience *patience, uint64_t peer_id, struct slice payload);
/* The same for a QUERY frame. */
bool patience_receive_query(struct patience *patience, uint64_t peer_id, struct slice payload);

void patience_turn(struct patience *patience);
uint64_t patience_next_timer_ns(const struct patience *patience);

#endif
