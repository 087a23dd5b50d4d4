/* The oracle of runs with --bootstrap-expect: two clusters never both grant, outside the windows
 * that node/cluster/formation/README.md states.
 *
 * A client on each machine keeps taking fresh keys. The oracle judges each grant and each bootstrap
 * by what it sees of machines and network, never by what the nodes have concluded:
 *
 *   - No node bootstraps after a voter or standby that has it as a member could call it for 2 s.
 *   - A node that starts within reach of a listed node of another cluster grants nothing while it
 *     is its cluster's only member.
 *   - Two clusters do not both grant once nothing has been disturbed for 3 s, unless one of them
 *     was bootstrapped inside the first window, which the second cluster cannot stop. */
#ifndef TESTS_SIM_SIM_SPLIT_CHECK_H_
#define TESTS_SIM_SIM_SPLIT_CHECK_H_

#include "tests/sim/sim.h"

void sim_split_check_create(struct sim *sim);
void sim_split_check_destroy(struct sim *sim);

/* Runs the clients and judges bootstraps; every few milliseconds. */
void sim_split_check_look(struct sim *sim);

/* Before the node's dispatcher is destroyed. */
void sim_split_check_died(struct sim_node *node);

/* The network has changed, or a process has started, ended, paused or resumed. */
void sim_split_check_disturb(struct sim *sim);

/* True if a cluster was bootstrapped beside a living one that could not call it. */
bool sim_split_check_in_window(const struct sim *sim);

/* When the last call that the node granted was submitted; 0: none. */
uint64_t sim_split_check_granted_ns(const struct sim_node *node);

#endif
