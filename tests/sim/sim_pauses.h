/* Disks that pause: one, two or all at a time, for seconds or minutes.
 *
 * In a run without other faults, this also judges who must serve. While a majority of the voters
 * has a disk, every node is ready and no call fails, the paused nodes' included. That holds from a
 * few seconds after a pause has begun or ended. A node that knows of its pause takes no entries. */
#ifndef TESTS_SIM_SIM_PAUSES_H_
#define TESTS_SIM_SIM_PAUSES_H_

#include <stdint.h>

#include "tests/sim/sim_network.h"

struct sim;

struct sim_pauses {
    bool running;
    unsigned disks; /* a bit for each node whose disk is paused */
    uint64_t changed_ns;
    uint64_t next_ns;
    uint64_t looked_ns;
    uint64_t failed_calls;                   /* at the last look */
    uint64_t stalled_indexes[SIM_NODES_MAX]; /* each node's last index then, or 0 unless stalled */
};

void sim_pauses_begin(struct sim *sim);
void sim_pauses_look(struct sim *sim);
void sim_pauses_end(struct sim *sim);

#endif
