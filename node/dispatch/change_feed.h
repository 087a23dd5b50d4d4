/* Streams the leader's changes to a node without a table. Both ends.
 *
 * While a client waits or watches on such a node, it subscribes at the leader and passes each entry
 * to its own waiters and watch hub, as if it had applied it. It renews the subscription from its
 * last position, so a lost frame or a new leader loses no change that the leader still has.
 *
 * The leader also sends its subscribers the wake-ups of each entry. It keeps no history of those.
 * After a gap it says that some were missed, and all waiters ask again. */
#ifndef NODE_DISPATCH_CHANGE_FEED_H_
#define NODE_DISPATCH_CHANGE_FEED_H_

#include "node/dispatch/watch_hub.h"

struct change_feed;

/* Creates the feed, which supplies lease changes from the local table or the leader, and makes it
 * the source for the watches in `hub`, which it borrows. Its subscriptions at the leader get
 * request ids upwards from `ticket`. */
struct change_feed *change_feed_create(const struct dispatch_deps *deps, struct watch_hub *hub,
                                       uint64_t ticket);

/* Frees the feed. This removes its watches from the hub, so call it before destroying the hub. */
void change_feed_destroy(struct change_feed *feed);

/* On the leader: starts streaming changes to a peer whose QUERY frame holds the `watch` request
 * `request`. Replaces that peer's earlier subscription. Fails with the same statuses as
 * dispatch_watch(). */
[[nodiscard]] enum status change_feed_serve(struct change_feed *feed, uint64_t peer_id,
                                            const struct frame_query *frame,
                                            const struct proto_request *request);

/* Sends the wake-ups of the entry that `fsm` has just applied to every subscriber. */
void change_feed_send_wakeups(struct change_feed *feed, const struct fsm *fsm);

/* Reports that the link to a peer broke, so frames may have been lost. Ends the peer's subscription
 * at this node, or makes this node subscribe again if the peer was its source. */
void change_feed_peer_down(struct change_feed *feed, uint64_t peer_id);

/* Call in each turn of the event loop, before watch_hub_turn(). Ends peers' expired subscriptions,
 * chooses between the local table and the leader as the source of changes, and subscribes at the
 * leader if needed. */
void change_feed_turn(struct change_feed *feed);
uint64_t change_feed_next_timer_ns(const struct change_feed *feed);

/* Returns true if a QUERY_REPLY frame belongs to this node's current subscription to the leader's
 * lease changes. Only such frames may be passed to change_feed_receive(). */
bool change_feed_expects(const struct change_feed *feed, const struct frame_query_reply *frame);
void change_feed_receive(struct change_feed *feed, const struct frame_query_reply *frame);

#endif
