/* The channels that remote clients have closed (docs/protocol.md 3.1).
 *
 * A remote client names a channel in each write. When it does not know what became of a write, it
 * closes that channel, and the state machine then refuses the write if it still arrives. Open
 * channels are not stored.
 *
 * A channel belongs to a request and not to a connection, so replacing a channel costs no round
 * trip on each connection.
 *
 * Old records must be forgotten, but a node that was frozen can submit a write of any age. So a
 * channel carries the cluster time at which it was opened, and every channel that is as old as a
 * forgotten one counts as closed. Its client, if it is still there, opens a new one. */
#ifndef FSM_TABLES_CHANNELS_H_
#define FSM_TABLES_CHANNELS_H_

#include "fsm/base/list.h"
#include "fsm/base/mp_codec.h"
#include "fsm/base/tree.h"
#include "fsm/codec/types.h"

#define CHANNELS_MAX         65536u     /* closed channels that are remembered */
#define CHANNEL_RETENTION_MS 3600000ull /* how long a closed channel is remembered: 1 h */

struct channels {
    struct tree by_id;
    struct list by_age; /* in the order in which they were closed */
    uint64_t floor_ms;  /* channels opened before this cluster time count as closed */
    uint64_t digest;    /* sum of the digests of all records */
};

void channels_init(struct channels *channels);
void channels_deinit(struct channels *channels);

/* Returns true if writes of this channel may be executed at the cluster time `now_ms`: it has not
 * been closed, and is neither too old nor dated in the future. */
bool channels_is_open(const struct channels *channels, struct client_channel channel,
                      uint64_t now_ms);

/* Closes the channel, or does nothing if it counts as closed for good already. Also forgets a few
 * records that are too old or too many; nothing else does. */
void channels_close(struct channels *channels, struct client_channel channel, uint64_t now_ms);

/* Closes every channel that was opened before `now_ms`. A restore or recovery must do so, because
 * it may have lost closes that clients rely on. */
void channels_close_all(struct channels *channels, uint64_t now_ms);

/* Returns true if the records are within their limits at `now_ms`, and match the digest. */
bool channels_consistent(const struct channels *channels, uint64_t now_ms);

/* Returns an upper bound of the bytes that the records take in memory, and in a snapshot. */
size_t channels_memory_len(const struct channels *channels);

/* Appends the snapshot's records, each [id, opened_ms, closed_ms], oldest first. */
void channels_write(const struct channels *channels, struct buf *out);

/* Reads the fields of the next such record, and adds it. Returns false if it is malformed, repeated
 * or out of order. */
[[nodiscard]] bool channels_read_next(struct channels *channels, struct mp_reader *reader);

#endif
