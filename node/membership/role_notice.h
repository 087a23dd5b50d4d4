/* Notices for nodes that get no log entries: spares and non-members. Both ends.
 *
 * A new leader announces itself to all linked peers. It then keeps sending LEADER and ROLE frames
 * to those without a log. A node that learns that it was removed stops for good, so the leader says
 * "no member" only after a quorum has confirmed that it still leads. The receiver ignores notices
 * of earlier terms. */
#ifndef NODE_MEMBERSHIP_ROLE_NOTICE_H_
#define NODE_MEMBERSHIP_ROLE_NOTICE_H_

#include "node/membership/view.h"

struct role_notice;

/* Borrows its arguments. */
struct role_notice *role_notice_create(struct replica *replica, struct outbox *outbox,
                                       struct view *view);
void role_notice_destroy(struct role_notice *notice);

/* --- the leader; on other nodes these send nothing */

/* After each refresh of the view. */
void role_notice_on_view(struct role_notice *notice);
void role_notice_peer_up(struct role_notice *notice, uint64_t peer_id);
void role_notice_peer_down(struct role_notice *notice, uint64_t peer_id);
void role_notice_turn(struct role_notice *notice);
uint64_t role_notice_next_timer_ns(const struct role_notice *notice);

/* Tells the peer that it is no member, as soon as that is certain. Best effort. */
void role_notice_send_removed(struct role_notice *notice, uint64_t peer_id);

/* --- the receiver */

/* A ROLE frame. Returns true if it says that this node was removed. */
bool role_notice_receive(struct role_notice *notice, struct slice payload);

/* A leader has added this node: from now on "no member" means removed. */
void role_notice_admitted(struct role_notice *notice);

/* This node is in a new generation of its cluster or has a new id: neither admitted nor a spare. */
void role_notice_reset(struct role_notice *notice);

/* This node knows that it was made a member; it may have been removed since. */
bool role_notice_has_joined(const struct role_notice *notice);

/* The log here ends where it did when the leader made this node a spare. */
bool role_notice_is_spare(const struct role_notice *notice);
bool role_notice_is_removed(const struct role_notice *notice);

#endif
