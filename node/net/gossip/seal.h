/* Gossip packets under a key that only the nodes of one cluster have.
 *
 *   version 1, mark of the key 4, nonce 24, then encrypted: sender 8, life 8, counter 8, packet;
 *   tag 16
 *
 * XChaCha20-Poly1305 of libsodium. The receiver and the identity of the cluster, generation
 * included, are bound into the tag: what was said to somebody else, by a node of another cluster
 * that was given the same key, or by one that was left behind by a recovery, is not understood.
 * Nonces are random, so that no clone of a machine and no lost file can make one twice.
 *
 * A packet is accepted once. Each sender counts its packets within one life, and its lives; of the
 * life that was heard last, the newest packet is remembered, and which of the 64 before it have
 * come. Nothing is answered and no state changes before the tag was checked.
 *
 * Keys are changed without a stop: a node understands each key of its ring and speaks with one. */
#ifndef NODE_NET_GOSSIP_SEAL_H_
#define NODE_NET_GOSSIP_SEAL_H_

#include "fsm/base/buf.h"
#include "fsm/types.h"

#define SEAL_KEY_LEN     32u
#define SEAL_KEYS_MAX    3u
#define SEAL_OVERHEAD    69u   /* bytes that a datagram is longer than its packet */
#define SEAL_SENDERS_MAX 1024u /* beyond: the one that was heard least recently is forgotten */

struct seal_key {
    uint8_t bytes[SEAL_KEY_LEN];
};

enum seal_verdict {
    SEAL_VERDICT_OK,
    SEAL_VERDICT_FOREIGN,  /* no gossip, or under a key that is not in the ring */
    SEAL_VERDICT_FORGED,   /* the tag does not fit: damaged, another cluster, or made up */
    SEAL_VERDICT_REPLAYED, /* came before, or is of an earlier life of its sender */
};

struct seal;

/* `boot_counter` is larger than in each earlier start of this node. NULL where the kernel gives no
 * random bytes. */
struct seal *seal_create(const struct cluster_identity *identity, uint64_t self_id,
                         uint64_t boot_counter);
void seal_destroy(struct seal *seal);

/* The cluster has another generation now: understand its nodes, and nobody of the one before. */
void seal_set_identity(struct seal *seal, const struct cluster_identity *identity);

/* Another process of this node may have spoken with that life: speak with a later one. */
void seal_outlive(struct seal *seal, uint64_t boot_counter);

/* Understand these, speak with the first. */
void seal_set_keys(struct seal *seal, const struct seal_key *keys, unsigned count);

/* Draw a key. */
void seal_draw_key(struct seal_key *out_key);

/* The key of a cluster that has no secret: everybody who knows its id can make it. It keeps
 * clusters apart and nobody out. */
void seal_open_key(const struct cluster_identity *identity, struct seal_key *out_key);

/* What people call a key: the same for equal keys, and of no help to find one. */
uint32_t seal_key_mark(const struct seal_key *key);

/* Append a datagram with that packet for that node; there must be a key. */
void seal_write(struct seal *seal, uint64_t to_id, struct slice packet, struct buf *out);

/* With OK, *out_packet borrows until the next call. Of a FOREIGN datagram *out_mark names the key
 * that it was sealed with, or is 0. */
enum seal_verdict seal_read(struct seal *seal, struct slice datagram, uint64_t *out_sender_id,
                            struct slice *out_packet, uint32_t *out_mark);

#endif
