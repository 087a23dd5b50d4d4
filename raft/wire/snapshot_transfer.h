/* Transfers a snapshot to a peer in chunks.
 *
 * libraft hands over an InstallSnapshot as one message, however large. Sent as one frame it
 * would keep heartbeats from the link until it is through, and the leader would be deposed. So it
 * is cut into chunks that travel behind everything else; only a few are under way at a time, and
 * the receiver says how far it has got:
 *
 *   sender:    BEGIN(n), CHUNK(n, 0), CHUNK(n, 64 KiB), ...    receiver: ACK(n, bytes in order)
 *
 * Frames may be lost, doubled or late. A chunk that is not the next one is answered with the
 * receiver's offset; a sender that sees no progress for a while rewinds to that offset, and gives
 * up when that does not help: libraft asks again for a snapshot that did not arrive. A transfer
 * ends with the link that it ran over.
 *
 * On a slow or far link silence does not mean loss. Resent chunks delay new ones, which would cause
 * more resends. So after a rewind the sender sends only one chunk until something new is
 * acknowledged, and each rewind doubles the wait, for the rest of the transfer.
 *
 * Pure. Driven by raft/replica/replica, which carries the messages and owns one of each per peer.
 */
#ifndef RAFT_WIRE_SNAPSHOT_TRANSFER_H_
#define RAFT_WIRE_SNAPSHOT_TRANSFER_H_

#include "raft/wire/message_codec.h"

/* The most bytes of a snapshot that may be sent but not yet acknowledged. It is enough for 100 MB/s
 * at a round trip of 2 ms. */
#define SNAPSHOT_WINDOW_LEN (4u * MESSAGE_CHUNK_LEN_MAX)

/* Without a new acknowledgement, the snapshot's sender resends from the last acknowledged byte,
 * after a wait that doubles from RETRY_NS_MIN to RETRY_NS_MAX, and gives up after GIVE_UP_NS. That
 * allows nine tries, enough for a link that loses every fifth frame. */
#define SNAPSHOT_RETRY_NS_MIN 300000000ull
#define SNAPSHOT_RETRY_NS_MAX 1200000000ull
#define SNAPSHOT_GIVE_UP_NS   10000000000ull

/* --- Sender */

struct snapshot_sender {
    bool active;
    uint64_t transfer;
    /* The encoded BEGIN message, which opens the transfer: the InstallSnapshot without its data. */
    struct buf begin;
    uint8_t *data; /* The snapshot's bytes, owned by the sender, or NULL. */
    size_t len;
    /* True once the BEGIN message, which opens the transfer, has been passed to the link. */
    bool begun;
    size_t sent;
    size_t acked;
    uint64_t progress_ns; /* When the receiver last acknowledged new bytes. */
    /* When the receiver last acknowledged new bytes or the sender last went back to resend the
     * unacknowledged ones. */
    uint64_t moved_ns;
    /* How long the sender waits for a new acknowledgement before it resends from the last
     * acknowledged byte. */
    uint64_t retry_ns;
};

void snapshot_sender_init(struct snapshot_sender *sender);

/* Starts to send this InstallSnapshot. The sender takes ownership of its data, which must be from
 * raft_malloc, and copies the rest. CHECKs that no transfer is active. No CHECK of the allocator,
 * which a pointer does not show. If the data has only a length, so has each chunk, and the caller
 * supplies the bytes. */
void snapshot_sender_start(struct snapshot_sender *sender, uint64_t transfer,
                           const struct raft_install_snapshot *args, uint64_t now_ns);
void snapshot_sender_stop(struct snapshot_sender *sender);

/* Stores the next chunk to send in *out_message, or returns false if there is none now. Call
 * snapshot_sender_sent() if the link accepts the chunk; otherwise the next call returns it
 * again. */
bool snapshot_sender_next(const struct snapshot_sender *sender, struct message *out_message);
void snapshot_sender_sent(struct snapshot_sender *sender);

enum snapshot_progress {
    SNAPSHOT_PROGRESS_GOING,
    /* The receiver has the whole snapshot. The caller stops the sender. */
    SNAPSHOT_PROGRESS_DONE,
    /* The transfer was refused or stalled for too long. The caller stops the sender. */
    SNAPSHOT_PROGRESS_ENDED,
};

enum snapshot_progress snapshot_sender_ack(struct snapshot_sender *sender,
                                           const struct message_ack *ack, uint64_t now_ns);

/* Handles timeouts: rewinds to the acknowledged offset if the receiver has been silent, or returns
 * ENDED if it has been for too long. */
enum snapshot_progress snapshot_sender_tick(struct snapshot_sender *sender, uint64_t now_ns);

/* Returns when snapshot_sender_tick() must be called next, or UINT64_MAX if no transfer is
 * active. */
uint64_t snapshot_sender_timer_ns(const struct snapshot_sender *sender);

/* --- Receiver */

struct snapshot_receiver {
    bool active;
    uint64_t transfer;
    /* The number of the last completed transfer. Its late chunks are acknowledged as complete. */
    uint64_t last_done;
    size_t last_done_len;
    /* The InstallSnapshot that the sender announced in its BEGIN message. Its data buffer is filled
     * as chunks arrive. */
    struct message message;
    size_t received;
};

void snapshot_receiver_init(struct snapshot_receiver *receiver);
void snapshot_receiver_stop(struct snapshot_receiver *receiver);

/* Handles a BEGIN message, which opens a snapshot transfer, and takes ownership of its content. A
 * new transfer number replaces a transfer in progress. The caller sends *out_ack. */
void snapshot_receiver_begin(struct snapshot_receiver *receiver, struct message *message,
                             struct message_ack *out_ack);

/* Handles a chunk. Returns true if the snapshot is now complete; *out_message is then the
 * InstallSnapshot, which the caller passes to libraft or message_release(). The caller sends
 * *out_ack if *out_send_ack is true. */
bool snapshot_receiver_chunk(struct snapshot_receiver *receiver, const struct message_chunk *chunk,
                             struct message *out_message, struct message_ack *out_ack,
                             bool *out_send_ack);

#endif
