/* Clients on hosts without a node. Their requests cross a network that may delay them for seconds,
 * and wait at a node that is paused. A client that gets no answer moves to the next node and closes
 * its channel there (docs/protocol.md 3.1). tests/checker judges what they saw: no write may take
 * effect after its client has gone on. */
#ifndef TESTS_SIM_SIM_REMOTE_H_
#define TESTS_SIM_SIM_REMOTE_H_

#include "tests/sim/sim.h"

void sim_remote_create(struct sim *sim);
void sim_remote_destroy(struct sim *sim);

/* Starts the clients, unless they run already. */
void sim_remote_begin(struct sim *sim);
void sim_remote_node_died(struct sim *sim, unsigned node);

/* Returns true if the clients have stopped, and none of their requests is under way. */
bool sim_remote_idle(const struct sim *sim);

/* Forget which clients were served, and ask whether all have been since. */
void sim_remote_unserved(struct sim *sim);
bool sim_remote_served(const struct sim *sim);

/* Returns how many writes arrived after their channel was closed, and were refused. */
uint64_t sim_remote_late(const struct sim *sim);

#endif
