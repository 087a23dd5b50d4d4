/* The consistency check. Nodes with a log exchange digests of their state, and digest_vote.h
 * compares them. A node that differs from the majority serves no client and transfers leadership to
 * a voter of that majority. If no majority agrees, no node serves. The replica stores either
 * finding, so that a restart does not end it. */
#ifndef NODE_DISPATCH_CONSISTENCY_H_
#define NODE_DISPATCH_CONSISTENCY_H_

#include "node/dispatch/deps.h"
#include "node/dispatch/digest_vote.h"

struct consistency;

struct consistency *consistency_create(const struct dispatch_deps *deps);
void consistency_destroy(struct consistency *consistency);

/* Returns false while this node is quarantined: its state differs from the majority's, or no
 * majority of voters agrees on a state. */
bool consistency_is_ok(const struct consistency *consistency);

/* Returns the last comparison of the voters' state digests, and the digests, for status reports. */
const struct digest_vote *consistency_vote(const struct consistency *consistency);

/* Reloads the set of voters, which can end a quarantine. Call it after view_load_replica(). */
void consistency_update_voters(struct consistency *consistency);

/* Call from the replica's callback when entry `index` was applied or, if `restored`, a snapshot has
 * replaced the state. */
void consistency_applied(struct consistency *consistency, uint64_t index, bool restored);

/* Call at the start of each turn of the event loop. Sends this node's new state digests and
 * compares those received. If the verdict changes, marks the cached view of the cluster (view.h) as
 * stale. */
void consistency_turn(struct consistency *consistency);
uint64_t consistency_next_timer_ns(const struct consistency *consistency);

/* Call when the link to a peer comes up: sends that peer this node's recent state digests. */
void consistency_peer_up(struct consistency *consistency, uint64_t peer_id);

/* Records a peer's state digest from a DIGEST frame. A malformed frame is dropped. */
void consistency_receive(struct consistency *consistency, uint64_t peer_id, struct slice payload);

#endif
