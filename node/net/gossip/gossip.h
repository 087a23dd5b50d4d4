/* Gossip on the loop of a node: a UDP socket and a timer around the pure parts (swim.h, seal.h).
 *
 * The socket has the address and port of the node's links. Packets are lost where the kernel has no
 * room: nobody waits for one. Bytes that were not sealed with a key of the cluster are counted and
 * never answered.
 *
 * The socket is there from the start of the node on, which may learn only later which cluster it
 * belongs to; until then nothing is said and nothing heard.
 *
 * The owner keeps the links and tells of them (gossip_link), sends tables over them when asked to,
 * and keeps on disk what must outlast a start: the keys, the number of starts, who was known. No
 * callback is called from within a call. */
#ifndef NODE_NET_GOSSIP_GOSSIP_H_
#define NODE_NET_GOSSIP_GOSSIP_H_

#include "node/net/gossip/seal.h"
#include "node/net/gossip/swim.h"
#include "node/os/loop.h"

#define GOSSIP_WHY_LEN 160u

struct gossip;

struct gossip_callbacks {
    void *ctx;

    /* A member came, changed its state, or what it says of itself. */
    void (*on_changed)(void *ctx, const struct swim_member *member);

    /* Send gossip_write_table() to that member over its link; it answers with its own. */
    void (*on_exchange)(void *ctx, uint64_t member_id);
};

struct gossip_options {
    const struct cluster_identity *identity;
    uint64_t self_id;
    uint64_t boot_counter;     /* larger than at each earlier start of this node, from 1 */
    struct member_about about; /* what the others are told; the address is where they reach us */
    uint64_t seed;
};

struct gossip_stats {
    uint64_t sent;
    uint64_t unsent;   /* the kernel had no room, there is no key, or the address is none */
    uint64_t received; /* from members */
    uint64_t foreign;  /* no gossip, or under a key that is not ours */
    uint64_t forged;
    uint64_t replayed;
    uint32_t foreign_mark; /* of the key that the last foreign packet was sealed with; 0: none */
};

/* Bind IP:PORT. STATUS_INVALID (the address), STATUS_IN_USE, STATUS_IO, each with a sentence in
 * `out_why` of GOSSIP_WHY_LEN. */
NODISCARD enum status gossip_open(struct loop *loop, const char *listen,
                                  const struct gossip_callbacks *callbacks, char *out_why,
                                  struct gossip **out_gossip);

/* This node belongs to a cluster: once, and before any call below. It says nothing before it has
 * keys. */
void gossip_begin(struct gossip *gossip, const struct gossip_options *options);

/* Forget this node and all others; gossip_begin() may follow. Not from within a callback. */
void gossip_end(struct gossip *gossip);

/* Not from within a callback. */
void gossip_close(struct gossip *gossip, void (*cb)(void *ctx), void *ctx);

/* As seal_set_identity. */
void gossip_set_identity(struct gossip *gossip, const struct cluster_identity *identity);

/* As swim_set_about. */
void gossip_set_about(struct gossip *gossip, const struct member_about *about);

/* Understand these, speak with the first: as seal_set_keys. */
void gossip_set_keys(struct gossip *gossip, const struct seal_key *keys, unsigned count);

/* As swim_know and swim_link. */
void gossip_know(struct gossip *gossip, uint64_t id, const struct member_about *about,
                 uint32_t gone_s);
void gossip_link(struct gossip *gossip, uint64_t id, enum swim_link link);

/* All that is known, for a link; and what came over one. */
void gossip_write_table(struct gossip *gossip, struct buf *out);
void gossip_read_table(struct gossip *gossip, uint64_t from_id, struct slice table);

/* To look at the members. */
const struct swim *gossip_swim(const struct gossip *gossip);

void gossip_stats(const struct gossip *gossip, struct gossip_stats *out_stats);

#endif
