/* A run in which the first `listed` machines have --bootstrap-expect, and the others join by token.
 *
 * The cluster forms, and then one accident happens to the disks of listed machines:
 *
 *   emptied    some or all start with an empty disk
 *   restored   some start as the only voter of a new cluster, as `snapshot restore` leaves them;
 *              the others are emptied or keep their disks. The table is that of `cluster init`
 *   foreign    one starts with the disk that it had in an earlier cluster with the same secret
 *
 * Cuts, pauses and restarts go on around it. After they have healed, a majority that was not
 * touched must grant, and two living clusters must both report each other. Then the operator does
 * what the manual says, and one cluster must be left. sim_split_check.h judges the grants. */
#ifndef TESTS_SIM_SIM_FORMATION_H_
#define TESTS_SIM_SIM_FORMATION_H_

#include "tests/sim/sim.h"

/* Takes the place of the standard birth and of sim_run(). */
void sim_formation_run(struct sim *sim);

#endif
