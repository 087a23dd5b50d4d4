/* An accident: a follower is away until it needs a snapshot, and a bit of the leader's has flipped
 * when it returns. No node may stop or lose anything by it, and the follower has to catch up. */
#ifndef TESTS_SIM_SIM_SNAPSHOT_DAMAGE_H_
#define TESTS_SIM_SIM_SNAPSHOT_DAMAGE_H_

#include "tests/sim/sim.h"

/* As sim_accidents.h has it; `node` is the follower. */
bool sim_snapshot_damage_begin(struct sim_node *node);

#endif
