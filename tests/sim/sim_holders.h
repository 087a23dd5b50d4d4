/* Holders that must keep their leases, and a heavy tenant beside them.
 *
 * Every node has holders, so one that stops committing makes the run fail. A holder renews after a
 * third of the TTL, and counts from when it sent the request, even if its node was paused then. The
 * tenant sends one node bursts of takes that exceed the node's window. */
#ifndef TESTS_SIM_SIM_HOLDERS_H_
#define TESTS_SIM_SIM_HOLDERS_H_

#include "tests/sim/sim.h"

void sim_holders_begin(struct sim *sim, uint32_t ttl_ms, bool has_tenant);

/* Reports that the node is about to be lost, so that its holders may lose their leases. */
void sim_holders_excuse(const struct sim_node *node);

/* Returns the name of a holder that has reached its local deadline, or nullptr. */
const char *sim_holders_loser(const struct sim *sim);

/* Stops new calls. sim_destroy() frees the holders, once no node has a call of theirs. */
void sim_holders_end(struct sim *sim);

#endif
