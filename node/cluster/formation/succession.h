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

/* After the dispatcher has ended its orders. */
void succession_destroy(struct succession *succession);

/* With each tick. True while there is a predecessor, so that the next tick should come soon. */
bool succession_tick(struct succession *succession, uint64_t now_ns);

/* At the end of each turn. */
void succession_turn(struct succession *succession);

/* True once this node's vote is committed and the voter that it replaces has lost its own, so that
 * an operator may stop the next voter. It stays true until this node is demoted. */
bool succession_is_complete(const struct succession *succession);

#endif
