/* Runs in which nodes are unequal, and often catch up by snapshot.
 *
 * The seed gives each node its own snapshot settings, timeouts, disk, loop and distance, mostly
 * extreme ones. It also leaves out about half of the kinds of faults, so that the others come in
 * long series (Groce et al., "Swarm testing", 2012). Some faults hit the two ends of a catch-up.
 *
 * In other runs these functions change nothing, and draw no random number. */
#ifndef TESTS_SIM_SIM_UNEQUAL_H_
#define TESTS_SIM_SIM_UNEQUAL_H_

#include "tests/sim/sim.h"

/* Draws what stays the same for the whole run. sim_destroy() frees it. */
void sim_unequal_create(struct sim *sim);

/* Disks, loops and ways are slow only between these two calls, so that the cluster can form before
 * and recover afterwards. Settings and timeouts differ for the whole run. */
void sim_unequal_begin(struct sim *sim);
void sim_unequal_end(struct sim *sim);
bool sim_unequal_is_slow(const struct sim *sim);

/* Each changes the usual values to this node's. */
void sim_unequal_adjust_replica(const struct sim_node *node, struct replica_config *config);
void sim_unequal_adjust_disk(const struct sim_node *node, struct fake_disk_timing *timing);

/* Draws how long the node's loop goes on handling events before it ends its turn. */
uint64_t sim_unequal_turn_ns(const struct sim_node *node);

/* Draws how much longer than usual a frame takes from node `from` to node `to`. */
uint64_t sim_unequal_delay_ns(struct sim *sim, unsigned from, unsigned to, bool bulk);

/* Returns true until the slow time is over, and the frames that it has delayed have arrived. */
bool sim_unequal_has_delays(const struct sim *sim);

/* Returns the longest `election` of any node, as a multiple of the default. After failed elections
 * a node waits up to eight times its `election` before it campaigns again. */
unsigned sim_unequal_timeout_factor(const struct sim *sim);

/* Returns the factor by which this seed multiplies the weight of a kind of fault. It may be 0. */
unsigned sim_unequal_fault_factor(const struct sim *sim, unsigned kind);

/* Called for each message between replicas. May aim a fault at its sender or its receiver. */
void sim_unequal_on_send(struct sim_node *from, uint64_t peer_id, bool bulk, struct slice bytes);

/* Called for each line of a replica's log. Fails the run if a leader reports that a follower has
 * lost entries, since only an accident can cause that. */
void sim_unequal_on_log(struct sim_node *node, const char *event, const char *text);

#endif
