/* Trouble that a quorum can avoid: a minority of the voters pauses, syncs slowly or is far away.
 * It begins at once or grows, and then ends. The leader may be among the sick nodes, transfer its
 * leadership to one, or be lost just after they have recovered.
 *
 * While a quorum is healthy, the gap between two commits must stay within a fixed bound. That is
 * the rule of raft/timing/timeouts.h, as a client sees it. */
#ifndef TESTS_SIM_SIM_MINORITY_H_
#define TESTS_SIM_SIM_MINORITY_H_

#include "tests/sim/sim.h"

/* Runs the cluster until the seed's plan is over. The caller heals it afterwards. */
void sim_minority_run(struct sim *sim);

#endif
