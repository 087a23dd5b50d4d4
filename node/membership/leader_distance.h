/* Finds out on a voter whether commits are slow only because the leader is far away.
 *
 * A link that slows gradually is never silent, so no timeout deposes such a leader. While commits
 * are slow, the voter therefore probes all other voters in rounds. The leader counts as *distant*
 * if a majority has answered quickly without it, and its own answer is late. health.h acts on that.
 * Where all voters are far apart, no leader is distant, since an election would only cost time. */
#ifndef NODE_MEMBERSHIP_LEADER_DISTANCE_H_
#define NODE_MEMBERSHIP_LEADER_DISTANCE_H_

#include "node/membership/view.h"

struct leader_distance;

/* Borrows its arguments. */
struct leader_distance *leader_distance_create(struct replica *replica, struct outbox *outbox);
void leader_distance_destroy(struct leader_distance *distance);

/* Ends and begins rounds. Returns true while the present leader is distant. */
bool leader_distance_tick(struct leader_distance *distance, const struct replica_view *view,
                          uint64_t now_ns);

/* Records a peer's answer to a probe, and ignores other tickets. */
void leader_distance_receive(struct leader_distance *distance, uint64_t peer_id, uint64_t ticket,
                             uint64_t now_ns);

#endif
