/* Notices for nodes that get no log entries: spares and non-members. Both ends.
 *
 * A new leader announces itself to all linked peers. It then keeps sending LEADER and ROLE frames
 * to those without a log. A node that learns that it was removed stops permanently, so the leader
 * says "not a member" only after a quorum has confirmed that it still leads. The receiver ignores
 * notices of earlier terms. */
#ifndef NODE_MEMBERSHIP_ROLE_NOTICE_H_
#define NODE_MEMBERSHIP_ROLE_NOTICE_H_

#include "node/membership/view.h"

struct role_notice;

/* Creates the module with which the leader tells spares and non-members their role, and with which
 * this node receives such notices. Borrows its arguments. */
struct role_notice *role_notice_create(struct replica *replica, struct outbox *outbox,
                                       struct view *view);
void role_notice_destroy(struct role_notice *notice);

/* --- the leader; on other nodes these send nothing */

/* Call after each refresh of the cached view of the cluster (view.h). If this node has just begun
 * to lead, announces that to all linked peers. */
void role_notice_on_view(struct role_notice *notice);
void role_notice_peer_up(struct role_notice *notice, uint64_t peer_id);
void role_notice_peer_down(struct role_notice *notice, uint64_t peer_id);
void role_notice_turn(struct role_notice *notice);
uint64_t role_notice_next_timer_ns(const struct role_notice *notice);

/* Notifies the peer that it is not a member, once a quorum has confirmed that this node still
 * leads. The notice may be dropped. */
void role_notice_send_removed(struct role_notice *notice, uint64_t peer_id);

/* --- the receiver */

/* Handles a ROLE frame, in which the leader says that this node is a spare or not a member. Returns
 * true if this node was removed. */
bool role_notice_receive(struct role_notice *notice, uint64_t peer_id, struct slice payload);

/* Records that a leader has added this node, so that a later "not a member" notice means that it
 * was removed. */
void role_notice_admitted(struct role_notice *notice);

/* Forgets that this node was admitted, removed or made a spare. Call it when the node enters a new
 * generation of its cluster (as after a recovery) or gets a new id. */
void role_notice_reset(struct role_notice *notice);

/* Returns true if this node knows that it was made a member, even if it was removed since. */
bool role_notice_has_joined(const struct role_notice *notice);

/* Returns true if the leader has said that this node is a spare, and the local log has not changed
 * in length since. */
bool role_notice_is_spare(const struct role_notice *notice);
bool role_notice_is_removed(const struct role_notice *notice);

#endif
