/* Claims that wait for their key, as far as one run shows what becomes of them.
 *
 * Always: a refusal is not the answer before the wait is over, and nobody was submitted later than
 * he was answered. While nothing goes wrong, and for those only who came after that began:
 *
 *   - of two that one node lets wait for a key, the one that came first is served first
 *   - nobody is refused for a key that has long been free */
#ifndef TESTS_SIM_SIM_WAITS_H_
#define TESTS_SIM_SIM_WAITS_H_

#include "tests/sim/sim.h"

void sim_waits_create(struct sim *sim);
void sim_waits_destroy(struct sim *sim);

/* This client of that node is about to make a call. */
void sim_waits_ask(struct sim *sim, unsigned client, const struct sim_node *node,
                   const struct proto_request *request);

/* It is answered; it will never be. */
void sim_waits_answered(struct sim *sim, unsigned client, const struct proto_reply *reply,
                        bool was_refused);
void sim_waits_end(struct sim *sim, unsigned client);

#endif
