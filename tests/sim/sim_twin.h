/* The accident of a twin (sim_accidents.h): a copy of a running node's disk is started on a machine
 * of its own, the one after the last node. It is a whole node without clients.
 *
 * Who keeps a link is decided by node/net/link/twin.h, here as on the real links. The twin reaches
 * only peers that have a link with its original, since for any other it is a node that has moved,
 * and nothing is promised. Sometimes the original is killed behind a cut first: then it is a move,
 * and must not be taken for a twin. The probe of the former address is not played. */
#ifndef TESTS_SIM_SIM_TWIN_H_
#define TESTS_SIM_SIM_TWIN_H_

#include "tests/sim/sim.h"

bool sim_twin_begin(struct sim_node *original);

/* Switches the twin off, if there is one. */
void sim_twin_end(struct sim *sim);

/* The nodes, and the twin while there is one. */
unsigned sim_twin_machines(const struct sim *sim);

/* What node/net/link/link_twin.c does with a new connection or a frame. False: it goes no further.
 */
bool sim_twin_arrive(struct sim_node *node, const struct sim_arrival *arrival);

#endif
