/* Clients that use permits and tickets: fair locks, readers, semaphores, nested quotas and locks on
 * several keys. Each node has a few, and each client runs one job after another. A job waits for
 * its lease in calls of its own, holds it briefly and releases it. Some give up, hang up or die.
 *
 * sim_queue_check.h judges what the log does with the jobs, and tests/checker what they saw. */
#ifndef TESTS_SIM_SIM_QUEUES_H_
#define TESTS_SIM_SIM_QUEUES_H_

#include "tests/sim/sim.h"

#define SIM_QUEUES_NS       "queues"
#define SIM_JOB_PERMITS_MAX 2u
#define SIM_JOB_NAME_LEN    24u

/* One attempt to get a lease, under an owner name of its own. */
struct sim_job {
    const struct sim_node *node;
    char owner[SIM_JOB_NAME_LEN];
    char names[1 + SIM_JOB_PERMITS_MAX][SIM_JOB_NAME_LEN]; /* its key, then those of its permits */
    struct permit permits[SIM_JOB_PERMITS_MAX];
    uint32_t permit_count;
    uint64_t ttl_ms;
    bool fair;     /* it uses acquire; otherwise claim */
    bool only_new; /* it waits with that flag */

    uint64_t asking_ns; /* since when its acquire or claim is unanswered; 0: it has none */
    bool in_doubt;      /* one of those has ended without an outcome, and may still take effect */
    /* When it stopped waiting in a way that makes its node withdraw the ticket; 0: it has not. */
    uint64_t left_ns;
    uint64_t believes_until_ns; /* it counts on its lease until then; 0: it has none */
};

void sim_queues_create(struct sim *sim);
void sim_queues_destroy(struct sim *sim);

/* As for the clients of sim_clients.h, which calls these. Once the run is ending no job begins, and
 * each that waits must be granted. */
void sim_queues_begin(struct sim *sim, unsigned node);
void sim_queues_node_died(struct sim *sim, unsigned node);
bool sim_queues_idle(const struct sim *sim);

/* Returns the job with that owner name. */
const struct sim_job *sim_queues_job(const struct sim *sim, struct slice owner);

/* Returns how many jobs were granted after they had waited. */
uint64_t sim_queues_waited(const struct sim *sim);

#endif
