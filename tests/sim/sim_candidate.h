/* An accident: a candidate crashes after it has asked for votes, and before its own vote is on its
 * disk. Only a candidate with slow syncs asks that early (raft/replica/campaign.h). */
#ifndef TESTS_SIM_SIM_CANDIDATE_H_
#define TESTS_SIM_SIM_CANDIDATE_H_

#include "tests/sim/sim.h"

bool sim_candidate_begin(struct sim_node *node);

#endif
