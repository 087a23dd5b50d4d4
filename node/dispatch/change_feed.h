/* Streams the leader's changes to a node without a table. Both ends.
 *
 * While a client waits or watches on such a node, it subscribes at the leader and passes each entry
 * to its own waiters and watch hub, as if it had applied it. It renews the subscription from its
 * last position, so a lost frame or a new leader loses no change that the leader still has. */
#ifndef NODE_DISPATCH_CHANGE_FEED_H_
#define NODE_DISPATCH_CHANGE_FEED_H_

#include "node/dispatch/watch_hub.h"

struct change_feed;

/* Borrows the hub and becomes its source. Subscriptions are numbered upwards from `ticket`. */
struct change_feed *change_feed_create(const struct dispatch_deps *deps, struct watch_hub *hub,
                                       uint64_t ticket);

/* Removes its watches from the hub, so destroy it before the hub. */
void change_feed_destroy(struct change_feed *feed);

/* On the leader: a QUERY frame whose decoded request is `watch`. Replaces that peer's earlier
 * subscription. Refused as by dispatch_watch(). */
NODISCARD enum status change_feed_serve(struct change_feed *feed, uint64_t peer_id,
                                        const struct frame_query *frame,
                                        const struct proto_request *request);

/* Frames to and from the peer may be lost: its subscription, or the one at it, has to be renewed.
 */
void change_feed_peer_down(struct change_feed *feed, uint64_t peer_id);

/* Before watch_hub_turn(): ends expired subscriptions, chooses the source, and subscribes. */
void change_feed_turn(struct change_feed *feed);
uint64_t change_feed_next_timer_ns(const struct change_feed *feed);

/* Whether a QUERY_REPLY frame belongs to the current subscription. Only those may be received. */
bool change_feed_expects(const struct change_feed *feed, const struct frame_query_reply *frame);
void change_feed_receive(struct change_feed *feed, const struct frame_query_reply *frame);

#endif
