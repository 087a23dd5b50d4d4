/* The wake-ups of one log entry, as the leader sends them to a node without a table.
 *
 * They travel as the reply in a QUERY_REPLY frame with FRAME_NOTICE_TICKET_WAKEUPS (peer_frame.h).
 * The layout, in little-endian bytes, is:
 *
 *   index 8, then of each wake-up: namespace 1 + n, key 2 + n, owner 1 + n
 *
 * A frame without any wake-up says that some may have been missed up to the index. */
#ifndef NODE_NET_WAKEUP_FRAME_H_
#define NODE_NET_WAKEUP_FRAME_H_

#include "fsm/base/buf.h"
#include "fsm/base/byte_cursor.h"
#include "fsm/codec/types.h"

/* Append the index with which a frame begins, and one wake-up. */
void wakeup_frame_begin(uint64_t index, struct buf *out);
void wakeup_frame_add(const struct wakeup *wakeup, struct buf *out);

/* Returns the index of the frame at `cursor`. */
uint64_t wakeup_frame_index(struct byte_cursor *cursor);

/* Reads the next wake-up, whose slices point into the frame. Returns false at the end of the frame,
 * or if it is malformed, which sets cursor->failed. */
[[nodiscard]] bool wakeup_frame_next(struct byte_cursor *cursor, struct wakeup *out_wakeup);

#endif
