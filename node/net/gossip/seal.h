/* Encrypts and authenticates gossip packets with a key that only the nodes of one cluster have. A
 * datagram has these fields, with lengths in bytes:
 *
 *   version 1, key mark 4, nonce 24,
 *   encrypted (sender 8, boot counter 8, counter 8, packet), tag 16
 *
 * The cipher is libsodium's XChaCha20-Poly1305. The tag also covers the receiver's id and the
 * cluster's identity, including its generation. So a packet is rejected if it was meant for another
 * node, comes from another cluster with the same key, or comes from a node that a recovery left
 * behind. Nonces are random, so that neither a cloned machine nor a lost file can repeat one.
 *
 * A packet is accepted only once. Each sender numbers its starts (the boot counter), and its
 * packets within each start. For a sender's latest start, the receiver remembers the newest packet
 * and which of the last 64 have arrived. Nothing is answered and no state changes before the tag is
 * verified.
 *
 * Keys rotate without downtime: a node accepts every key in its ring and sends with one. */
#ifndef NODE_NET_GOSSIP_SEAL_H_
#define NODE_NET_GOSSIP_SEAL_H_

#include "fsm/base/buf.h"
#include "fsm/codec/types.h"

#define SEAL_KEY_LEN  32u
#define SEAL_KEYS_MAX 3u
#define SEAL_OVERHEAD 69u /* bytes that encryption adds to a packet */

/* The number of senders tracked for replay protection. Beyond it, the sender that has been silent
 * longest is forgotten. */
#define SEAL_SENDERS_MAX 1024u

struct seal_key {
    uint8_t bytes[SEAL_KEY_LEN];
};

enum seal_verdict {
    SEAL_VERDICT_OK,
    SEAL_VERDICT_FOREIGN,  /* not a gossip datagram, or its key is not one of ours */
    SEAL_VERDICT_FORGED,   /* authentication failed: damaged, another cluster, or forged */
    SEAL_VERDICT_REPLAYED, /* a duplicate, or from an earlier start of its sender */
};

struct seal;

/* Creates the encryption state for this node's gossip. `boot_counter` must be larger than at every
 * earlier start. Returns NULL if the kernel provides no random bytes. */
struct seal *seal_create(const struct cluster_identity *identity, uint64_t self_id,
                         uint64_t boot_counter);
void seal_destroy(struct seal *seal);

/* Switches to the cluster's new identity, after a recovery has raised its generation number.
 * Packets sent under the old identity are rejected from now on. */
void seal_set_identity(struct seal *seal, const struct cluster_identity *identity);

/* Raises this node's boot counter (the number of its process start, sent in each packet) above
 * `boot_counter` if that is higher. Another process with our id may have used that value, and peers
 * would then drop our packets as replays. */
void seal_raise_boot_counter(struct seal *seal, uint64_t boot_counter);

/* Sets the keys. Packets under any of them are accepted, and the first is used for sending. */
void seal_set_keys(struct seal *seal, const struct seal_key *keys, unsigned count);

/* Generates a random key. */
void seal_draw_key(struct seal_key *out_key);

/* Derives the gossip key of a cluster without secrets from its id. Anyone who knows the id can
 * compute it, so it keeps clusters apart but gives no security. */
void seal_open_key(const struct cluster_identity *identity, struct seal_key *out_key);

/* Returns a short public identifier of the key: a hash that does not help to recover the key. */
uint32_t seal_key_mark(const struct seal_key *key);

/* Encrypts `packet` for node `to_id` and appends the datagram to `out`. A key must be set. */
void seal_write(struct seal *seal, uint64_t to_id, struct slice packet, struct buf *out);

/* Authenticates and decrypts a datagram. With SEAL_VERDICT_OK, *out_packet is valid until the next
 * call. With SEAL_VERDICT_FOREIGN, *out_mark identifies the key that the datagram used, or is 0. */
enum seal_verdict seal_read(struct seal *seal, struct slice datagram, uint64_t *out_sender_id,
                            struct slice *out_packet, uint32_t *out_mark);

#endif
