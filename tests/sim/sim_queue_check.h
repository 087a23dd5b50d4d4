/* The promises about permits and tickets (docs/protocol.md 1.6), checked after each log entry
 * against what the jobs of sim_queues.h have asked for:
 *
 *   Q1, Q2  each grant fits beside the leases that exist at that moment
 *   Q3      a key's `used` is the sum over those leases
 *   Q4      an acquire leaves the room that the older tickets need
 *   Q5      while nothing goes wrong, the oldest ticket is granted as soon as it fits, and the
 *           ticket of a caller that has left is withdrawn at once
 *   Q6      only a job that is asking, or whose request is in doubt, is granted
 *   P3      no lease ends while its job counts on it, however long that has waited */
#ifndef TESTS_SIM_SIM_QUEUE_CHECK_H_
#define TESTS_SIM_SIM_QUEUE_CHECK_H_

#include "tests/sim/sim.h"

void sim_queue_check_create(struct sim *sim);
void sim_queue_check_destroy(struct sim *sim);

/* `fsm` is the first state machine to have applied an entry, which made these changes. `changes` is
 * NULL if it has got ahead in another way. */
void sim_queue_check_applied(struct sim *sim, const struct fsm *fsm, const struct changes *changes);

#endif
