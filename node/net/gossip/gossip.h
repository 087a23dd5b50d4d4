/* Runs gossip on a node's loop: a UDP socket and a timer around the pure parts (swim.h, seal.h).
 *
 * The socket has the same address and port as the node's links. A packet is dropped if the kernel
 * has no room for it; sending never waits. Datagrams that are not encrypted with one of the
 * cluster's keys are counted and never answered.
 *
 * The socket is open from the node's start, but the node may learn only later which cluster it
 * belongs to. Until then it sends nothing and ignores what it receives.
 *
 * The owner manages the links and reports their state (gossip_link), sends member tables over them
 * on request, and stores what must survive a restart: the keys, the boot counter and the known
 * members. No callback is called from within a call to this module. */
#ifndef NODE_NET_GOSSIP_GOSSIP_H_
#define NODE_NET_GOSSIP_GOSSIP_H_

#include "node/net/gossip/seal.h"
#include "node/net/gossip/swim.h"
#include "node/os/loop.h"
#include "raft/timing/timeouts.h"

#define GOSSIP_WHY_LEN 160u

struct gossip;

struct gossip_callbacks {
    void *ctx;

    /* Called when a member is discovered, changes its state or changes what it announces about
     * itself. */
    void (*on_changed)(void *ctx, const struct swim_member *member);

    /* Asks the user of this module to send the table of members (gossip_write_table()) to that
     * member over their TCP link. The member replies with its own table. */
    void (*on_exchange)(void *ctx, uint64_t member_id);
};

struct gossip_options {
    const struct cluster_identity *identity;
    uint64_t self_id;
    /* Numbers this node's process starts, so that peers can reject packets from earlier ones. At
     * least 1, and larger than at every earlier start. */
    uint64_t boot_counter;
    /* What this node announces about itself, including the address at which others reach it. */
    struct member_about about;
    uint64_t seed;
    const struct timeouts *timeouts; /* borrowed; NULL: the timeouts do not stretch */
};

struct gossip_stats {
    uint64_t sent;
    uint64_t unsent;   /* packets dropped: no kernel buffer, no key, or an invalid address */
    uint64_t received; /* packets that were authenticated and accepted */
    uint64_t foreign;  /* datagrams that are not gossip, or use a key that this node lacks */
    uint64_t forged;
    uint64_t replayed;
    /* The short public hash (seal_key_mark()) of the encryption key in the last datagram that was
     * dropped for not being gossip or for using an unknown key. 0 if that datagram named no key. */
    uint32_t foreign_mark;
};

/* Binds the UDP socket to `listen` (IP:PORT). Fails with STATUS_INVALID for a bad address,
 * STATUS_IN_USE or STATUS_IO, and writes the reason to `out_why` (GOSSIP_WHY_LEN bytes). */
[[nodiscard]] enum status gossip_open(struct loop *loop, const char *listen,
                                      const struct gossip_callbacks *callbacks, char *out_why,
                                      struct gossip **out_gossip);

/* Starts gossiping, once this node belongs to a cluster. Call it once, after gossip_open() and
 * before setting keys, members or links. Nothing is sent until gossip_set_keys(). */
void gossip_begin(struct gossip *gossip, const struct gossip_options *options);

/* Stops gossiping and forgets all members; gossip_begin() may follow. Must not be called from a
 * callback. */
void gossip_end(struct gossip *gossip);

/* Closes the socket, frees everything and then calls `cb`, which may be NULL. Must not be called
 * from a callback. */
void gossip_close(struct gossip *gossip, void (*cb)(void *ctx), void *ctx);

/* Switches to the cluster's new identity, after a recovery has raised its generation number.
 * Packets sent under the old identity are rejected from now on. */
void gossip_set_identity(struct gossip *gossip, const struct cluster_identity *identity);

/* Updates what this node announces about itself; see swim_set_about(). */
void gossip_set_about(struct gossip *gossip, const struct member_about *about);

/* Sets the gossip keys. Packets under any of them are accepted, and the first is used for
 * sending. */
void gossip_set_keys(struct gossip *gossip, const struct seal_key *keys, unsigned count);

/* Adds a member remembered from before this start, which had been dead for `gone_s` seconds (0: it
 * was alive). See swim_know(). */
void gossip_know(struct gossip *gossip, uint64_t id, const struct member_about *about,
                 uint32_t gone_s);

/* Reports the state of the peer link to member `id`. See swim_link(). */
void gossip_link(struct gossip *gossip, uint64_t id, enum swim_link link);

/* Probes member `id` now. See swim_probe(). */
void gossip_probe(struct gossip *gossip, uint64_t id);

/* Appends the whole table of members to `out`, for sending over a peer link. */
void gossip_write_table(struct gossip *gossip, struct buf *out);

/* Merges a table of members that `from_id` sent over its peer link. */
void gossip_read_table(struct gossip *gossip, uint64_t from_id, struct slice table);

/* Returns the SWIM state, for reading the list of members. */
const struct swim *gossip_swim(const struct gossip *gossip);

void gossip_stats(const struct gossip *gossip, struct gossip_stats *out_stats);

#endif
