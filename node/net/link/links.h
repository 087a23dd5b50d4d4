/* Peer links: one connection per pair of nodes, typed frames, bounded queues.
 *
 * A link is up once both ends have said who they are (HELLO, WELCOME) and agree on protocol version
 * and cluster; a node of another cluster is refused with both ids, one of another generation learns
 * of ours and no more, one that is not initialised may come only as a joiner. Either end may dial;
 * of two connections between one pair the one dialled by the lower id stays. TCP_NODELAY,
 * keepalive, TCP_USER_TIMEOUT. Who has nothing else to say pings, each 60 to 135 ms: silence of
 * 300 ms is told (on_silent), silence of 2 s breaks the link; it is dialled anew within 1 s, with
 * back-off up to 1 s. A node that rests speaks each 200 to 500 ms, and says so with the last that
 * it sends: after that its silence is told at 600 ms.
 *
 * A link that the peer has dialled shows nothing about the address that the peer tells, and a wrong
 * one would come to light when the link breaks. So it is tried at once, by connections that ask
 * who is there and are closed (hazard M7).
 *
 * A link is never given up for another process of the same node that started later: that one waits
 * until the link has broken, or is told to stop (twin.h).
 *
 * Sealed links speak TLS (tls/session.h): a peer is then who its certificate says, and a greeting
 * that claims anything else is refused. A node in clear that could prove who it is takes both, so
 * that a cluster can leave that behind node by node; it dials in clear. Of a sealed node and
 * another one in clear each hears from the other that they don't fit.
 *
 * Implements node/net/transport.h. Everything a stranger can send before HELLO is checked is
 * bounded to a few KiB, and counted; 64 of them may be there at one time, each for 5 s. */
#ifndef NODE_NET_LINK_LINKS_H_
#define NODE_NET_LINK_LINKS_H_

#include "fsm/types.h"
#include "node/net/transport.h"
#include "node/os/loop.h"

#define LINK_ADDRESS_LEN_MAX 128u
#define LINK_QUEUE_LEN_MAX   (64u * 1024u * 1024u) /* bytes per peer; beyond: send says false */
#define LINK_PEERS_MAX       1024u

struct links;
struct tls;
struct tls_secret;

/* Who this node says it is. */
struct link_self {
    uint64_t node_id;                   /* 0: none yet (a joiner that does not know itself) */
    struct cluster_identity identity;   /* all zero: none yet */
    char address[LINK_ADDRESS_LEN_MAX]; /* host:port where others reach it */
};

struct link_callbacks {
    void *ctx;
    void (*on_up)(void *ctx, uint64_t peer_id);
    void (*on_down)(void *ctx, uint64_t peer_id);
    void (*on_silent)(void *ctx, uint64_t peer_id);  /* 300 ms; once per silence */
    void (*on_resumed)(void *ctx, uint64_t peer_id); /* speaks again after on_silent */
    void (*on_frame)(void *ctx, uint64_t peer_id, enum frame_type type, struct slice payload);

    /* A node that belongs to no cluster meets one (it dialled a seed): the seed's identity, id and
     * address. The owner takes the identity over (links_set_self) and the link is dialled anew. */
    void (*on_cluster_met)(void *ctx, const struct cluster_identity *identity, uint64_t peer_id,
                           const char *address);

    /* A stranger with a join token asks for a certificate, in the payload of a JOIN. To be answered
     * by links_answer(), now or later; `joiner` is its number. */
    void (*on_join)(void *ctx, uint64_t joiner, struct slice payload);

    /* The seed at that address has answered what links_ask_to_join() asks. */
    void (*on_joined)(void *ctx, const char *address, struct slice payload);

    /* There is a node of this very cluster and of another generation: higher, lower, or as high
     * with another random part. No link comes of it. The owner of the older one takes the other
     * over (links_set_self) or stops, behind the end of this turn, so that the other learns of
     * ours. */
    void (*on_generation)(void *ctx, const struct cluster_identity *identity);

    /* A peer (or a seed at that address) refused us, or was refused by us: a sentence. `dialled`:
     * where this node would go; else somebody has come to it, who may be anybody. */
    void (*on_refused)(void *ctx, const char *address, const char *why, bool dialled);

    /* Two processes run with that node id, perhaps ours: this node has noticed, or a peer has.
     * `address` is that of the one without a link, or "". Repeats for as long as it lasts. */
    void (*on_twin)(void *ctx, uint64_t node_id, const char *address);

    /* This process is the later of two with one node id: the owner stops at the end of this turn.
     * `address` is that of the last links_probe_twin(), or ""; `why` is a sentence. */
    void (*on_yield)(void *ctx, const char *address, const char *why);

    /* True if a dial to that peer (0: to a seed) is to tell whoever answers that this cluster
     * expects a member there. The claim travels before any authentication. May be NULL. */
    bool (*claims_peer)(void *ctx, uint64_t peer_id);

    /* A caller at that host, which may be "", has made such a claim. Nothing proves it. May be
     * NULL. */
    void (*on_claimed)(void *ctx, const uint8_t cluster_id[CLUSTER_ID_LEN], const char *host);

    /* A dial with a claim was answered for another cluster. Nothing proves that either. Needed
     * only with claims_peer. */
    void (*on_other_cluster)(void *ctx, const char *address);
};

struct link_config {
    const char *listen;    /* host:port; port 0: any, see links_address */
    const char *advertise; /* NULL: the address listened on */
    bool moves;            /* links_move() will say where others reach us, not `advertise` */
    bool uses_tls;         /* speak TLS, once there is links_set_tls() */
    bool insecure_network; /* allow addresses that are not loopback in clear */

    /* Connections at one time; 0: no bound. Strangers give way, the oldest first. One more
     * descriptor is needed for a moment, to turn somebody away. */
    uint32_t connections_max;
};

/* Bind, listen. STATUS_INVALID for an address that may not be used, STATUS_IO. */
NODISCARD enum status links_open(struct loop *loop, const struct link_config *config,
                                 const struct link_callbacks *callbacks, char *out_why,
                                 struct links **out_links);

/* Who we are from now on; existing links that spoke for another identity, or told another address,
 * are closed. */
void links_set_self(struct links *links, const struct link_self *self);

/* What sealed links prove themselves with, and whom they believe, from now on; takes it. Links that
 * are up stay so. Before the first one a sealed node dials nobody, and hears only claims. */
void links_set_tls(struct links *links, struct tls *tls);

/* Sealed links also hear strangers that have this secret (inquiry.h), even before links_set_tls().
 * What they ask comes to on_join. Once; copies it. */
void links_set_secret(struct links *links, const struct tls_secret *secret);

/* Whether that stranger of on_join has proved that it has the secret. */
bool links_joiner_has_secret(const struct links *links, uint64_t joiner);

/* Seeds are not greeted but asked for a certificate, with this payload of a JOIN, until this node
 * belongs to a cluster. Copies it. */
void links_ask_to_join(struct links *links, struct slice payload);

/* Answer a stranger with the payload of a JOIN_REPLY; nothing happens if it is gone. */
void links_answer(struct links *links, uint64_t joiner, struct slice payload);

/* Where we are reached (IP:PORT, the port filled in); "" as long as that is not known, when nobody
 * is dialled or heard. */
const char *links_address(const struct links *links);

/* We are reached there from now on; links_set_self() has the others told. False: no address that
 * may be used. */
NODISCARD bool links_move(struct links *links, const char *address);

/* Know (or correct) a peer's address and keep a link to it. */
void links_add_peer(struct links *links, uint64_t peer_id, const char *address);
void links_remove_peer(struct links *links, uint64_t peer_id);

/* Dial an address whose node id is not known yet (a seed), until its id is. */
void links_add_seed(struct links *links, const char *address);

/* The same, but once: for an address that may be another one the next time. False: it may not be
 * used. */
bool links_try_seed(struct links *links, const char *address);
void links_clear_seeds(struct links *links);

/* Ask who is at that address, now and then ever less often, until another node answers there: a
 * process with our own id leads to on_yield at the later of the two. After links_set_self(). An
 * address that may not be used is ignored. */
void links_probe_twin(struct links *links, const char *address);

/* The first of these probes has ended, or there is none. */
bool links_twin_probed(const struct links *links);

/* While held, only the twin probe is dialled and nobody is heard. The uptime that greetings tell
 * counts from the end of the hold. Before the first link. */
void links_hold(struct links *links, bool held);

/* NULL when unknown. */
const char *links_peer_address(const struct links *links, uint64_t peer_id);
bool links_peer_up(const struct links *links, uint64_t peer_id);

/* True while the peer's process is evidently not running: its host refuses connections, and its
 * last link did not fall silent first, as it does behind a firewall that rejects packets. */
bool links_peer_stopped(const struct links *links, uint64_t peer_id);

/* Why either end refuses the dials to that peer, or NULL if it has a link or none was refused
 * lately. Borrowed until the loop runs again. */
const char *links_peer_refusal(const struct links *links, uint64_t peer_id);

/* True while there is a link to the peer and it is not found where it says it is. */
bool links_peer_one_way(const struct links *links, uint64_t peer_id);

/* True while there is a link on which the peer has proved who it is, and nobody else reads. */
bool links_peer_uses_tls(const struct links *links, uint64_t peer_id);

/* All peers whose address is known; returns how many were written. */
unsigned links_peers(const struct links *links, uint64_t *out_ids, unsigned count_max);

struct transport links_transport(struct links *links);

/* Write what this turn has queued, once at the end of every loop turn. */
void links_flush(struct links *links);

/* While nobody waits for this node; loop_rest() goes with it. */
void links_rest(struct links *links, bool rests);

struct link_stats {
    uint64_t up;
    uint64_t accepted;
    uint64_t dialled;
    uint64_t refused;
    uint64_t malformed;
    uint64_t dropped; /* frames, for a full queue or no link */
    uint64_t bytes_sent;
    uint64_t bytes_received;
};
void link_stats(const struct links *links, struct link_stats *out_stats);

void links_close(struct links *links, void (*cb)(void *ctx), void *ctx);

#endif
