/* Callers that give writes up, holders that never do, and the promises to both.
 *
 * A caller claims and releases one key under one owner. At the Redis port and over HTTP it hangs up
 * after a timeout, and goes on at any node. At a socket it stays until its node dies, and goes on
 * at the successor. No write that it has given up may end a lease that it was granted since, and no
 * key may have two holders. Each node also has a holder at each port, which renews one lease. */
#ifndef TESTS_SIM_SIM_CALLERS_H_
#define TESTS_SIM_SIM_CALLERS_H_

#include "tests/sim/sim.h"

/* A host keeps its callers when its node is replaced. `hosts` names each one's present node, and is
 * borrowed until sim_callers_end(). */
void sim_callers_begin(struct sim *sim, struct sim_node *const *hosts, unsigned host_count);

/* Fails the run if a holder on one of the first `host_count` hosts has reached its local deadline.
 */
void sim_callers_check_holders(struct sim *sim, unsigned host_count);

/* Returns the name of a holder that was granted nothing since that time, or NULL. */
const char *sim_callers_unserved(const struct sim *sim, uint64_t since_ns);

/* Takes the changes of each entry that a node applies. Does nothing in a run without callers. */
void sim_callers_applied(struct sim *sim, const struct changes *changes);

/* Stops new calls. sim_destroy() frees the callers. */
void sim_callers_end(struct sim *sim);

#endif
