/* The read path. A node with a table gets a read point from the leader, waits until it has applied
 * that far, and answers from its table. A node without one sends the whole query to the leader.
 * read_queue.h decides which and when; this module does it, and serves both kinds for peers.
 *
 * Reading the table may take 5 ms of a turn; further reads wait for the next one. */
#ifndef NODE_DISPATCH_READER_H_
#define NODE_DISPATCH_READER_H_

#include "node/dispatch/change_feed.h"

struct reader;

/* Borrows its arguments. Queries that are watches, and their replies, are passed on to `feed`. */
struct reader *reader_create(const struct dispatch_deps *deps,
                             const struct consistency *consistency, struct change_feed *feed);

/* Close the replica first, so that no read point is pending. Peers' queries get no reply. */
void reader_destroy(struct reader *reader);

/* Renews the time budget. */
void reader_begin_turn(struct reader *reader);

/* The router's READ effect. */
void reader_run_effect(struct reader *reader, const struct read_effect *effect);

/* Completes any call through its on_done. A peer's query is thereby delivered, and freed. */
void reader_reply(struct reader *reader, struct request *request,
                  const struct proto_reply *content);

/* READ_POINT and QUERY frames and their replies. Malformed ones are dropped. */
void reader_receive_point(struct reader *reader, uint64_t peer_id, struct slice payload);
void reader_receive_point_reply(struct reader *reader, struct slice payload);
void reader_receive_query(struct reader *reader, uint64_t peer_id, struct slice payload);
void reader_receive_query_reply(struct reader *reader, struct slice payload);

#endif
