/* The read path. A node with a table gets a read point from the leader, waits until it has applied
 * that far, and answers from its table. A node without one sends the whole query to the leader.
 * read_queue.h decides which and when; this module does it, and serves both kinds for peers.
 *
 * Reading the table may take 5 ms of a turn; further reads wait for the next one. */
#ifndef NODE_DISPATCH_READER_H_
#define NODE_DISPATCH_READER_H_

#include "node/dispatch/change_feed.h"
#include "node/dispatch/inquiries.h"

struct reader;

/* Creates the module that answers reads; it borrows its arguments. Watch requests from peers, and
 * the leader's replies to this node's own, are passed on to `feed`. */
struct reader *reader_create(const struct dispatch_deps *deps,
                             const struct consistency *consistency, struct change_feed *feed,
                             struct inquiries *inquiries);

/* Frees the reader. Close the replica first, so that no request for a read index is pending.
 * Pending reads from peers get no reply. */
void reader_destroy(struct reader *reader);

/* Call at the start of each turn of the event loop: resets the time budget for reading the lease
 * table. */
void reader_begin_turn(struct reader *reader);

/* Carries out one step of a read that the router asks for, such as asking the leader for a read
 * index or answering from the lease table. */
void reader_run_effect(struct reader *reader, const struct read_effect *effect);

/* Passes `content` to the on_done callback of the request's call, whether it is a read or a write.
 * If the request is a peer's query, also reports it as delivered and frees it. */
void reader_reply(struct reader *reader, struct request *request,
                  const struct proto_reply *content);

/* Handle a READ_POINT frame, in which a peer asks for a read index, and its reply. Both drop
 * malformed frames. */
void reader_receive_point(struct reader *reader, uint64_t peer_id, struct slice payload);
void reader_receive_point_reply(struct reader *reader, struct slice payload);

/* Handle a forwarded read, and the reply to one. */
void reader_receive_query(struct reader *reader, uint64_t peer_id, const struct frame_query *frame);
void reader_receive_query_reply(struct reader *reader, const struct frame_query_reply *frame);

#endif
