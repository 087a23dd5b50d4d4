/* A run in which nodes stop gracefully, through the product's node/cluster/handover.c.
 *
 * In a wave, any set of nodes stops, at once or up to seconds apart, and starts again later. In a
 * rollout, each node restarts as soon as the one before is ready, with its disk or an empty one.
 * Every stop must end within its bound. In a run without other faults, these rules hold too:
 *
 *   - The remaining nodes have a quorum if they would have one had no vote moved. Without
 *     --bootstrap-expect they also have one if they are as many as a majority of the voters.
 *   - The number of voters never shrinks.
 *   - A listed voter keeps its vote, and the listed nodes are enough to start again.
 *   - A listed node that was emptied votes when it is ready.
 *   - Soon after all nodes run again, the first voters have their votes back. Some waves do not
 *     wait for that, so that votes are lent on, and several at once. */
#ifndef TESTS_SIM_SIM_STOPS_H_
#define TESTS_SIM_SIM_STOPS_H_

#include "tests/sim/sim.h"

/* Forms a cluster whose first `listed` nodes have --bootstrap-expect. */
void sim_stops_form_listed(struct sim *sim);

/* Draws waves and rollouts for at least `seconds`. */
void sim_stops_run(struct sim *sim, uint64_t seconds);

#endif
