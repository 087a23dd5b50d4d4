/* Users of Redis locks, one connection on each node, who ask what the Redis port would.
 *
 * One that loses its connection looks for its value through another node, and goes on if it is
 * there. No two of them may ever believe to have one lock. */
#ifndef TESTS_SIM_SIM_REDIS_H_
#define TESTS_SIM_SIM_REDIS_H_

#include "tests/sim/sim.h"

void sim_redis_create(struct sim *sim);
void sim_redis_destroy(struct sim *sim);

/* As for the clients of sim_clients.h, which calls these. */
void sim_redis_begin(struct sim *sim, unsigned node);
void sim_redis_node_died(struct sim *sim, unsigned node);
bool sim_redis_idle(const struct sim *sim);
void sim_redis_unserved(struct sim *sim);
bool sim_redis_served(const struct sim *sim);

#endif
