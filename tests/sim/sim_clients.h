/* Gateways that take, claim, tear down, renew, release and look, each on the node of its own host,
 * a few owners fighting for the same keys. One call at a time; the next one follows the reply after
 * a pause. A gateway outlives its node and goes on when that is back; now and then one dies, and
 * another one with new names takes its place.
 *
 * What each believes is computed by client/lease/held_lease, on the clock of its host. */
#ifndef TESTS_SIM_SIM_CLIENTS_H_
#define TESTS_SIM_SIM_CLIENTS_H_

#include "tests/sim/sim.h"

void sim_clients_create(struct sim *sim);
void sim_clients_destroy(struct sim *sim);

/* Those of a node that is there again. */
void sim_clients_begin(struct sim *sim, unsigned node);
void sim_clients_node_died(struct sim *sim, unsigned node);
/* After the run: what is still believed goes into the history. */
void sim_clients_end(struct sim *sim);
bool sim_clients_idle(const struct sim *sim);

/* Until when that owner believes to have the key by that token; 0: it does not. */
uint64_t sim_clients_believe(const struct sim *sim, struct slice owner, unsigned key,
                             uint64_t token);

/* Forget who was served; whether everybody was since. */
void sim_clients_unserved(struct sim *sim);
bool sim_clients_served(const struct sim *sim);

void sim_clients_report(const struct sim *sim, struct sim_report *out_report);

#endif
