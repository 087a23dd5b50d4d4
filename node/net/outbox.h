/* The sending side of the transport: which peers are linked, and the buffers that frames are
 * encoded in. Encode into outbox_frame(), then call outbox_send() once for each receiver. The
 * buffers are reused, so finish one frame before calling anything that may send another. */
#ifndef NODE_NET_OUTBOX_H_
#define NODE_NET_OUTBOX_H_

#include "fsm/base/buf.h"
#include "node/net/transport.h"

struct outbox;

struct outbox *outbox_create(const struct transport *transport);
void outbox_destroy(struct outbox *outbox);

/* Records that the link to a peer has come up; outbox_peer_down() records that it broke. Repeating
 * either call is harmless. */
void outbox_peer_up(struct outbox *outbox, uint64_t peer_id);
void outbox_peer_down(struct outbox *outbox, uint64_t peer_id);
bool outbox_is_linked(const struct outbox *outbox, uint64_t peer_id);

/* Returns the number of linked peers. outbox_peer() returns their ids by index, in an order that
 * changes when a link breaks. */
uint32_t outbox_peer_count(const struct outbox *outbox);
uint64_t outbox_peer(const struct outbox *outbox, uint32_t idx);

/* Clears and returns the buffer for the next frame's payload. */
struct buf *outbox_frame(struct outbox *outbox);

/* Clears and returns a buffer, separate from that of outbox_frame(), in which to encode an API
 * message that the next frame will contain. */
struct buf *outbox_message(struct outbox *outbox);

/* Sends the payload that the caller has encoded into outbox_frame(); a `bulk` frame waits behind
 * all others. Returns false, and drops the frame, if there is no link or its queue is full. */
bool outbox_send(struct outbox *outbox, uint64_t peer_id, enum frame_type type, bool bulk);

/* Returns true while bytes from an earlier event loop iteration are still queued for the peer. */
bool outbox_is_backlogged(const struct outbox *outbox, uint64_t peer_id);

/* Returns true if the peer is linked, but this node has not yet reached it at its advertised
 * address. */
bool outbox_is_one_way(const struct outbox *outbox, uint64_t peer_id);

/* Returns true if, in addition, an attempt to reach the peer has failed. */
bool outbox_has_dial_failed(const struct outbox *outbox, uint64_t peer_id);

/* Sends a QUERY that asks nothing. Every release refuses it with a QUERY_REPLY of the same ticket,
 * which shows that the peer is alive and that its earlier frames have arrived. */
void outbox_send_probe(struct outbox *outbox, uint64_t peer_id, uint64_t ticket, uint64_t term);

#endif
