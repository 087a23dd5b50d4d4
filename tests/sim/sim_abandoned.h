/* Runs in which callers give writes up (sim_callers.h), beside sidecars that come and go.
 *
 * Three voters and four hosts with an ephemeral sidecar each serve the callers. The seed draws each
 * sidecar's distance, and how often something happens. In the first half of a run, only two of the
 * sidecars are replaced, cut off or paused, and the holders at all other nodes must keep their
 * leases. In the second half that happens to every node, and leaders die. Then every holder must be
 * served again, at the same distances. */
#ifndef TESTS_SIM_SIM_ABANDONED_H_
#define TESTS_SIM_SIM_ABANDONED_H_

#include "tests/sim/sim.h"

#define SIM_ABANDONED_VOTERS 3u

/* The run needs SIM_NODES_MAX machines, of which all but the voters have sidecars. */
void sim_abandoned_run(struct sim *sim, uint64_t seconds);

#endif
