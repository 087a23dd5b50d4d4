/* Runs in which the voters change all the time, and the worst happens between two changes.
 *
 * The wanted numbers of voters and standbys keep changing, so the leader makes changes in quick
 * succession. Followers miss its notices of a commit, and learn of one change's commit only with
 * the next change, or not at all. Now and then a leader sends a change to some of its followers,
 * and crashes before its own disk has it. */
#ifndef TESTS_SIM_SIM_CHANGES_H_
#define TESTS_SIM_SIM_CHANGES_H_

#include "tests/sim/sim.h"

/* Plays that for `seconds`, and ends with the settings that the run began with. */
void sim_changes_run(struct sim *sim, uint64_t seconds);

/* Returns true if this message of a replica finds its link's queue full. */
bool sim_changes_refuses(struct sim_node *from, uint64_t peer_id, struct slice bytes);

#endif
