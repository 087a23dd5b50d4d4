/* The first part of a graceful stop, in which the node still serves its clients. It passes on what
 * the cluster would miss, in two steps:
 *
 *   1. It asks the leader whether it may go. The leader first gives a voter's vote to a standby, or
 *      removes an ephemeral node. Standbys and spares ask too, so that no vote goes to them.
 *   2. If it leads, it transfers leadership.
 *
 * Each step has a deadline, and ends early when too few voters are left to complete it. */
#ifndef NODE_CLUSTER_HANDOVER_H_
#define NODE_CLUSTER_HANDOVER_H_

#include "fsm/base/units.h"
#include "node/cluster/base/roster.h"

/* With the drain that follows, a stop fits into the 10 s that Docker allows by default. */
#define HANDOVER_NS_MAX (7 * NS_PER_S)

struct handover;

struct handover *handover_create(struct context *context, struct roster *roster);

/* Frees the module. Call it after the dispatcher has ended its pending reconfigurations. */
void handover_destroy(struct handover *handover);

/* Call once, when the node has entered NODE_PHASE_TRANSFERRING. */
void handover_begin(struct handover *handover);

/* Call at the end of each turn of that phase. Returns true when the node may go on to stop. Until
 * then it sets the context's tick timer, so that a turn follows at the next deadline. */
bool handover_turn(struct handover *handover);

#endif
