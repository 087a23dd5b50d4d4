/* Plays the first messages between nodes that have no link: questions under the bootstrap secret
 * (node/net/link/inquiry.h), and the claims with which members dial (member_claims.h). All machines
 * of a run have the same secret. */
#ifndef TESTS_SIM_SIM_INQUIRY_H_
#define TESTS_SIM_SIM_INQUIRY_H_

#include "tests/sim/sim.h"

/* Numbers of guests from here on are those of inquiries. */
#define SIM_INQUIRY_GUEST_MIN (1ull << 32)

void sim_inquiry_answer(struct sim_node *from, uint64_t guest, struct slice payload);

/* Every member dials the peers to which it has no link. The caller repeats this as the links do. */
void sim_inquiry_dial_peers(struct sim *sim);

/* True if both processes run, and packets pass in both directions. */
bool sim_inquiry_can_talk(const struct sim_node *one, const struct sim_node *other);

/* When no event is left. */
void sim_inquiry_destroy_all(struct sim *sim);

#endif
