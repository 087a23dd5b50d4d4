/* Accidents: what happens to a disk or a clock behind the back of its node.
 *
 * An accident is a short script of steps in virtual time. One runs at a time, so that the damage
 * stays on a minority, while the faults of sim_faults.h go on around it: each step looks anew at
 * who is running. No disk is lost in a run with accidents, for the same reason. The accidents are
 * the rows of one table in sim_accidents.c. */
#ifndef TESTS_SIM_SIM_ACCIDENTS_H_
#define TESTS_SIM_SIM_ACCIDENTS_H_

#include "tests/sim/sim.h"

/* Whether `name` is an accident, or "all". */
bool sim_accidents_known(const char *name);

/* From now until the healing, those that config.accidents names happen. */
void sim_accidents_begin(struct sim *sim);

/* No further accident or step runs. sim_faults_heal() mends the network and starts who is down. */
void sim_accidents_heal(struct sim *sim);

/* When all else is judged: the accident that no cluster survives. */
void sim_accidents_finish(struct sim *sim);

/* --- for the scripts */

/* Runs the next step of the accident after `ms`, unless everything has healed by then. */
void sim_accident_then(struct sim_node *node, uint64_t ms, void (*step)(struct sim_node *node));

/* The accident is over, and the next one may begin. */
void sim_accident_end(struct sim *sim);

/* kill -9 if the node runs, and a start if it does not. */
void sim_accident_kill(struct sim_node *node);
void sim_accident_start(struct sim_node *node);

#endif
