/* A node that was emptied comes back under a new id. Once it is a member it has the leader remove
 * its predecessor, as `tenure cluster remove` would and under the same rules: never a member that
 * the leader reaches, and never at the cost of the quorum.
 *
 * On every node this module also knows when a promotion to voter is complete. */
#ifndef NODE_CLUSTER_FORMATION_SUCCESSION_H_
#define NODE_CLUSTER_FORMATION_SUCCESSION_H_

#include "node/cluster/base/discovery.h"

struct succession;

struct succession *succession_create(struct context *context, struct roster *roster,
                                     struct discovery *discovery);

/* Frees the module. Call it after the dispatcher has ended its pending reconfigurations. */
void succession_destroy(struct succession *succession);

/* Called on each tick. Asks the leader to remove this node's predecessor (the id that it had before
 * it was emptied). Returns true while there is one, so that the next tick should come soon. */
bool succession_tick(struct succession *succession, uint64_t now_ns);

/* Checks whether this node has finished replacing a voter, for succession_is_complete(). Called at
 * the end of each iteration of the event loop. */
void succession_turn(struct succession *succession);

/* Returns true once this node's promotion to voter is committed and the voter that it replaces no
 * longer votes, so that an operator may stop the next voter. It stays true until this node is
 * demoted. */
bool succession_is_complete(const struct succession *succession);

/* Returns true while this node must not call itself ready, because a rollout would then stop the
 * next voter too early: its predecessor still votes, or it is new and waits for its admission, its
 * table or its vote. Once a node has been ready, this stays false. */
bool succession_is_pending(const struct succession *succession);

#endif
