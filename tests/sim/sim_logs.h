/* Accidents of the log (sim_accidents.h). The check of real files is not played: a damaged log is
 * left as that check leaves it, cut and marked as incomplete. */
#ifndef TESTS_SIM_SIM_LOGS_H_
#define TESTS_SIM_SIM_LOGS_H_

#include "tests/sim/sim.h"

/* A voter loses entries that it has acknowledged. Often only a bare majority had them, and the
 * voters that lack them come back first. */
bool sim_logs_damage(struct sim_node *node);

/* A power cut tears the last write of every node. */
bool sim_logs_tear_all(struct sim_node *node);

/* A node is put back to an older copy of its disk. Nobody can detect that at once, so it happens
 * only when the other voters have all that it loses. */
bool sim_logs_roll_back(struct sim_node *node);

/* The last act of a run that has come to rest, since it breaks every other promise: all nodes but
 * one are put back to older copies and go on. That one has to stop and keep its entries. */
void sim_logs_roll_back_majority(struct sim *sim);

#endif
