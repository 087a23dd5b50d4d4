/* Wrong dates: on one machine, on some or on all, ahead or behind by days or by decades. While they
 * are wrong, nodes bootstrap, join, renew certificates, rotate keys and restart. Every run ends
 * with the right date everywhere, and then no member may be locked out. */
#ifndef TESTS_SIM_SIM_DATES_H_
#define TESTS_SIM_SIM_DATES_H_

#include "tests/sim/sim.h"

/* Before the first node starts: in half of the runs with this accident, all dates are wrong. */
void sim_dates_before_bootstrap(struct sim *sim);

/* The accident, as sim_accidents.c wants it. */
bool sim_dates_begin(struct sim_node *node);

/* Sets every clock right. */
void sim_dates_correct(struct sim *sim);

#endif
