/* The consistency check. Nodes with a log exchange digests of their state, and digest_vote.h
 * compares them. A node that differs from the majority serves no client and transfers leadership to
 * a voter of that majority. If no majority agrees, no node serves. */
#ifndef NODE_DISPATCH_CONSISTENCY_H_
#define NODE_DISPATCH_CONSISTENCY_H_

#include "node/dispatch/deps.h"
#include "node/dispatch/digest_vote.h"

struct consistency;

struct consistency *consistency_create(const struct dispatch_deps *deps);
void consistency_destroy(struct consistency *consistency);

/* False while this node is quarantined: its state differs, or no majority agrees. */
bool consistency_is_ok(const struct consistency *consistency);

/* The last comparison and the digests behind it, for status reports. */
const struct digest_vote *consistency_vote(const struct consistency *consistency);

/* After view_load_replica(): the voters may have changed, which can end a quarantine. */
void consistency_update_voters(struct consistency *consistency);

/* From the replica's callback: an entry was applied, or a snapshot has replaced the state. */
void consistency_applied(struct consistency *consistency, uint64_t index, bool restored);

/* At the start of a turn: sends digests and compares. A new verdict invalidates the view. */
void consistency_turn(struct consistency *consistency);
uint64_t consistency_next_timer_ns(const struct consistency *consistency);

/* Sends this node's recent digests over the new link. */
void consistency_peer_up(struct consistency *consistency, uint64_t peer_id);

/* A DIGEST frame. A malformed one is dropped. */
void consistency_receive(struct consistency *consistency, uint64_t peer_id, struct slice payload);

#endif
