/* Private to node/net/link: the state of all links of a node (struct links) and of one connection
 * (struct link). A connection moves through these states:
 *
 *   accepted ──► EXPECTING ──HELLO──► UP ──────► CLOSED
 *                    │                ▲             ▲
 *                    └─refused, joiner┼─► LEAVING ──┤
 *   dialled ──► DIALLING ──► HANDSHAKE┘WELCOME      │
 *                   └───────────┴───────────────────┘
 *
 * A probe is an extra connection that checks the advertised address of a peer whose link is up. It
 * never reaches UP itself. */
#ifndef NODE_NET_LINK_LINK_INTERNAL_H_
#define NODE_NET_LINK_LINK_INTERNAL_H_

#include <uv.h>

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "node/net/link/channel.h"
#include "node/net/link/link_frame.h"
#include "node/net/link/links.h"
#include "node/net/link/targets.h"
#include "node/net/link/twin.h"

/* The first byte of a TLS connection (RFC 8446, section 5.1). No plaintext hello begins with it. */
#define LINK_TLS_FIRST 22u
#define LINK_DEAD_NS   (2000 * NS_PER_MS) /* A link is closed after this much silence. */

/* The node with the higher id delays its dial by this long, so that the lower id dials first.
 * Simultaneous dials are legal, but waste a connection. */
#define LINK_YIELD_NS (100 * NS_PER_MS)

enum link_state {
    LINK_STATE_DIALLING,  /* the connection is being made */
    LINK_STATE_HANDSHAKE, /* HELLO is sent, WELCOME is awaited */
    LINK_STATE_EXPECTING, /* accepted but not yet authenticated; HELLO is awaited */
    LINK_STATE_UP,
    LINK_STATE_LEAVING, /* a last reply, such as a refusal, is being written before the close */
    LINK_STATE_CLOSED,
};

struct link {
    struct links *links;
    struct channel *channel;
    uv_connect_t connect;
    enum link_state state;
    bool dialled; /* this node opened the connection */
    bool probes;  /* only checks a linked peer's advertised address */
    /* Our HELLO omits the cluster identity, so the other end only identifies itself and no link
     * results. */
    bool asks;
    bool claims;            /* the dial carries a claim; see claims_peer in links.h */
    struct address address; /* the address that this node dialled */
    /* The peer or seed that this node dialled or, while UP, the linked peer. Borrowed. */
    struct link_target *target;
    struct list link;                 /* in links->all */
    struct list dirty;                /* in links->dirty */
    struct list unauthenticated_link; /* in links->unauthenticated */
    struct list bulk;                 /* queued bulk frames, sent after all other frames */
    size_t bulk_len;
    /* Identifies a joining node's connection once it has sent its JOIN; otherwise 0. */
    uint64_t joiner;
    uint64_t peer_id;                /* the peer's node id; valid while UP */
    uint64_t peer_instance;          /* the random id of the peer's process; valid while UP */
    uint64_t deadline_ns;            /* when the connection is closed, unless it is UP */
    uint64_t received_ns;            /* when bytes were last received */
    uint64_t sent_ns;                /* when bytes were sent last */
    uint64_t written;                /* bytes written so far, for the statistics */
    struct twin_incumbent incumbent; /* twin detection for the peer's process; valid while UP */
    bool takes_twin_frames;
    bool silence_reported;
    bool rests; /* the peer is resting: the last frame that it sent was REST */
};

struct bulk_frame {
    struct list link;
    size_t len;
    uint8_t bytes[];
};

struct links {
    struct loop *loop;
    struct link_callbacks callbacks;
    uv_tcp_t server;
    bool server_open;
    bool uses_tls;
    struct tls *tls; /* This node's TLS credentials, or NULL if it has none (yet). Owned. */
    /* A TLS context without a certificate, for connections accepted while `tls` is NULL. Owned;
     * NULL until first needed. */
    struct tls *anonymous_tls;
    bool has_secret;
    struct tls_secret secret;
    bool anywhere; /* addresses other than loopback are allowed */
    bool rests;    /* this node is resting; see links_rest() */
    bool closing;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
    struct conn_pool pool;
    struct link_self self;
    /* The payload of the JOIN to send to seeds. If it is empty, they get a HELLO. */
    struct buf join;
    uint64_t last_joiner; /* the last number given to a joining node's connection */
    /* A random id of this process, by which peers distinguish a restart from a second dial. */
    uint64_t instance;
    /* The advertised address; empty until links_move() if link_config.moves is set. */
    char address[ADDRESS_TEXT_LEN];
    struct link_targets targets;
    /* The address to probe for a twin, for as long as its `wanted` is set. Not part of
     * `targets`. */
    struct link_target twin_probe;
    uint64_t twin_probe_at_ns;
    struct link_twin_frame twin_notice; /* the last twin that this node has noticed */
    /* Links that come up before this time are sent `twin_notice` too. */
    uint64_t twin_notice_until_ns;
    uint64_t started_ns; /* the time from which this node's uptime counts */
    bool held;           /* see links_hold() */
    struct list all;
    struct list dirty;
    struct list unauthenticated; /* accepted connections that are not UP yet, oldest first */
    unsigned unauthenticated_count;
    uint32_t connection_count; /* links that are not CLOSED */
    uint32_t connections_max;
    struct loop_timer *timer;
    uint64_t step_at_ns;
    uint64_t turned_ns;  /* when the loop was last seen to run */
    uint64_t ping_at_ns; /* no ping is due before this time */
    struct rng rng;
    struct buf scratch; /* one frame under construction */
    struct link_stats stats;
};

/* link.c: the life cycle of a connection. */

/* Changes the connection's state, and checks that the transition is allowed. */
void link_move(struct link *link, enum link_state state);

/* Closes the connection, and calls on_down if it was UP. If `refused`, the next dial waits
 * longer. */
void link_close(struct link *link, bool refused);

/* Detaches the connection from its target and schedules the target's next dial, which waits longer
 * if `refused`. */
void link_detach(struct link *link, bool refused);

/* Frees a link whose connection has finished closing. */
void link_free(struct link *link);

/* Makes the links' timer fire no later than `at_ns`. */
void links_wake(struct links *links, uint64_t at_ns);

/* Returns true if this node is in no cluster and asks its seeds for a certificate. */
bool links_joining(const struct links *links);

/* Wipes the JOIN payload of links_ask_to_join(), because it contains a join token's secret. */
void links_wipe_join_request(struct links *links);

/* Sends a REFUSED frame with this code and reason, then closes the connection. */
void link_refuse(struct link *link, enum link_refusal code, const char *why);

/* Returns true if the other end has presented the certificate of node `id`, or if this is a
 * permitted plaintext connection, which needs no proof. */
bool link_proves_id(const struct link *link, uint64_t id);

/* Parses a node's address. Returns true if it is usable: it has a port, is no wildcard, and is
 * loopback unless TLS or insecure_network is on. */
bool links_address_fine(const struct links *links, struct slice text, struct address *out_address);

/* Writes the socket's remote address as IP:PORT, or "" if the connection is gone. */
void link_text_remote(const struct link *link, char out_text[ADDRESS_TEXT_LEN]);

void link_mark_dirty(struct link *link);
void link_drop_bulk(struct link *link);
void link_leave(struct link *link);
void link_send_rest(struct link *link);

/* Frees the links once the server and every link are closed. */
void links_finish_close(struct links *links);

/* dial.c: listening, accepting and dialling. */

/* Two steps of links_open(): validate the configured addresses, then bind and listen. On failure
 * they write the reason to `out_why`. */
NODISCARD enum status links_set_addresses(struct links *links, const struct link_config *config,
                                          struct address *out_listen, char *out_why);
NODISCARD enum status links_bind_server(struct links *links, const struct address *address,
                                        char *out_why);

/* Dials every peer and seed that is due, and sets the timer for the others. */
void links_step_targets(struct links *links, uint64_t now_ns);

void links_step_twin_probe(struct links *links, uint64_t now_ns);
void links_dial(struct links *links, struct link_target *target, uint64_t now_ns);

void link_socket_address(const struct address *address, struct sockaddr_storage *out_name);

/* handshake.c: identifying the other end. */

/* Sends the first frame of a dialled connection: HELLO, or JOIN while this node is joining. */
void link_send_hello(struct link *link);

/* Handles a frame received before the link is UP, or a REFUSED frame at any time. */
void link_on_handshake_frame(struct link *link, const struct link_frame *frame);

/* Closes a connection that has ended or broken. If its TLS handshake failed, reports the reason
 * through on_refused where appropriate. */
void link_end(struct link *link, enum status status);

/* Refuses an incoming TLS connection because this node uses plaintext, and reports it. */
void link_refuse_tls(struct link *link);

/* link_twin.c: two processes with one node id. */

/* Returns the uptime that this node puts in its hellos, which is 0 while the links are held. */
uint64_t links_uptime_ns(const struct links *links);
bool link_is_twin_probe(const struct link *link);

/* Handles the WELCOME that answers our twin probe. Calls on_yield if it comes from an older process
 * with our node id. */
void link_take_twin_welcome(struct link *link, const struct link_hello *hello);

/* Handles a hello that carries our own node id: reports the twin, and probes it if it is older. */
void link_take_twin_hello(struct link *link, const struct link_hello *hello);

/* Handles a refusal that answers our twin probe or tells this process to stop, closes the
 * connection and returns true. For any other refusal, does nothing and returns false. */
bool link_take_twin_refusal(struct link *link, const struct link_refused *refused);

/* Returns true if the sender of `hello` may have the link for its node id. Otherwise another
 * process with that id keeps the link, and this connection has been refused. */
bool link_admits(struct link *link, const struct link_hello *hello);

/* Records the sender of `hello` as the process that holds this link, which is coming up. */
void link_set_incumbent(struct link *link, const struct link_hello *hello);
void link_take_twin_frame(struct link *link, struct slice payload);

/* link_io.c sends and receives frames. These are the callbacks of every link's channel. */
extern const struct conn_callbacks link_conn_callbacks;
void link_write(struct link *link);

/* Pings every linked peer to which nothing was sent for a while. Called at the end of a turn. */
void links_ping(struct links *links, uint64_t now_ns);
bool links_send(void *ctx, uint64_t peer_id, enum frame_type type, bool bulk, struct slice payload);
bool links_wait(void *ctx, uint64_t peer_id);

#endif
