/* What goes wrong, decided by the seed, and its healing.
 *
 * Processes are killed and stopped, one or all of them; ways are cut, both or one; connections
 * break, links are slow, crowded, or say things twice; disks hang, fill up, fail or are slow; a
 * minority of voters loses theirs; clocks run at rates of their own. Faults overlap. Some runs
 * begin with them, while the cluster still grows. On TLS keys are changed meanwhile. In some runs
 * none or few of the datagrams arrive, and machines come back at other addresses. */
#ifndef TESTS_SIM_SIM_FAULTS_H_
#define TESTS_SIM_SIM_FAULTS_H_

#include "tests/sim/sim.h"

/* Draws what stays the same for the whole run. */
void sim_faults_create(struct sim *sim);
void sim_faults_destroy(struct sim *sim);

/* A node's clock, in ten-thousandths: within 0.4 % where beliefs are judged, else within 10 %. */
int sim_faults_clock_rate(struct sim *sim);
/* True where clocks are good enough for P3 (semantics: rates that differ by less than 1 %). */
bool sim_faults_clocks_good(const struct sim *sim);
uint64_t sim_faults_snapshot_entries(const struct sim *sim);
/* Where machines may fail together; "" where nobody has said so. */
void sim_faults_zone(const struct sim_node *node, char *out_zone, size_t len);
void sim_faults_disk_normal(struct sim_node *node);
/* Gives two sets of nodes, with a bit for each, slow syncs and distance. The others have none. */
void sim_faults_set_delays(struct sim *sim, unsigned syncing, uint64_t sync_ms, unsigned distant,
                           uint64_t round_trip_ms);
/* True when things go wrong from the birth of the cluster on. */
bool sim_faults_from_birth(const struct sim *sim);
/* True if one more disk may be lost: all nodes run, and the lost disks would still be a minority
 * (P11) of each configuration that a node has in its log. */
bool sim_faults_may_lose_disk(const struct sim *sim);

void sim_faults_begin(struct sim *sim);
/* After `after_ns`, a fault of a drawn kind hits node `a`, or its way to node `b`. */
void sim_faults_aim(struct sim *sim, unsigned a, unsigned b, uint64_t after_ns);
/* Note whether anything is wrong now (sim->disturbed_ns), and which nodes have no table. */
void sim_faults_look(struct sim *sim);
/* A node ended by itself after a fault of its disk. */
void sim_faults_stopped(struct sim_node *node);
/* Everything works again, and whoever is down is started. */
void sim_faults_heal(struct sim *sim);

uint64_t sim_faults_count(const struct sim *sim);

#endif
