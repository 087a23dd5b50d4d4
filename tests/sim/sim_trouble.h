/* Trouble that lasts for a whole run: nodes pause again and again, syncs are slow, or nodes are far
 * apart. Most seeds also lose their leader, and half have a heavy tenant.
 *
 * The trouble is mild enough for a quorum to commit within a third of the holders' TTL. So progress
 * is demanded while it lasts: no holder of sim_holders.h loses its lease, and elections stay few.
 * One kind of loss is an expected failure, which the run prints: see is_loss_expected(). */
#ifndef TESTS_SIM_SIM_TROUBLE_H_
#define TESTS_SIM_SIM_TROUBLE_H_

#include "tests/sim/sim.h"

/* Runs the cluster under the seed's trouble. The caller heals it afterwards. */
void sim_trouble_run(struct sim *sim, uint64_t seconds);

#endif
