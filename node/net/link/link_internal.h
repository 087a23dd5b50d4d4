/* What the files of the peer links share: the links of a node, and one link. Nobody else includes
 * it.
 *
 *   accepted ──► EXPECTING ──HELLO──► UP ──────► CLOSED
 *                    │                ▲             ▲
 *                    └─refused, joiner┼─► LEAVING ──┤
 *   dialled ──► DIALLING ──► GREETING ┘WELCOME      │
 *                   └───────────┴───────────────────┘
 *
 * A probe is dialled beside a link that is up, and never comes up itself.
 */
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

/* The first byte of a TLS connection (RFC 8446, section 5.1), and of no greeting. */
#define LINK_TLS_FIRST 22u
#define LINK_DEAD_NS   (2000 * NS_PER_MS) /* of silence: the link is broken */

/* The higher id lets the lower one dial first: both at once is legal, but costs a connection. */
#define LINK_YIELD_NS (100 * NS_PER_MS)

enum link_state {
    LINK_STATE_DIALLING,  /* the connection is being made */
    LINK_STATE_HANDSHAKE, /* HELLO is sent, WELCOME is awaited */
    LINK_STATE_EXPECTING, /* accepted from a stranger, HELLO is awaited */
    LINK_STATE_UP,
    LINK_STATE_LEAVING, /* refused, or a joiner that has its answer: to be written, then closed */
    LINK_STATE_CLOSED,
};

struct link {
    struct links *links;
    struct channel *channel;
    uv_connect_t connect;
    enum link_state state;
    bool dialled;                     /* by us */
    bool probes;                      /* only whether the peer lives there */
    bool asks;                        /* who is there, as a probe does */
    bool claims;                      /* see claims_peer in links.h */
    struct address address;           /* that we dialled */
    struct link_target *target;       /* borrowed; whom we dialled, or, while UP, the peer */
    struct list link;                 /* in links->all */
    struct list dirty;                /* in links->dirty */
    struct list unauthenticated_link; /* in links->strangers */
    struct list bulk;                 /* frames that wait behind all others */
    size_t bulk_len;
    uint64_t joiner;                 /* number of a stranger that has sent its JOIN; else 0 */
    uint64_t peer_id;                /* while UP */
    uint64_t peer_instance;          /* while UP */
    uint64_t deadline_ns;            /* of everything before UP, and of LEAVING */
    uint64_t received_ns;            /* when bytes came last */
    uint64_t sent_ns;                /* when bytes were sent last */
    uint64_t written;                /* position in the stream, to count bytes */
    struct twin_incumbent incumbent; /* while UP, as the next */
    bool takes_twin_frames;
    bool silence_reported;
    bool rests; /* the peer: it said so with the last that it sent */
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
    struct tls *tls; /* owned; NULL: in clear, or there is nothing to prove ourselves with yet */
    struct tls *anonymous_tls; /* owned; stands in for that on accepted links; NULL: not yet made */
    bool has_secret;
    struct tls_secret secret;
    bool anywhere; /* addresses need not be of loopback */
    bool rests;    /* this node */
    bool closing;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
    struct conn_pool pool;
    struct link_self self;
    struct buf join;      /* payload; empty: greet */
    uint64_t last_joiner; /* numbers of strangers */
    uint64_t instance; /* random, of this run: tells a restarted peer from one that dials twice */
    char address[ADDRESS_TEXT_LEN]; /* empty: see links_move() */
    struct link_targets targets;
    struct link_target twin_probe; /* `wanted` while it is dialled; in no list of `targets` */
    uint64_t twin_probe_at_ns;
    struct link_twin_frame twin_notice; /* the last twin that this node has noticed */
    uint64_t twin_notice_until_ns;      /* links that come up until then are told, too */
    uint64_t started_ns;                /* the uptime counts from then */
    bool held;                          /* see links_hold() */
    struct list all;
    struct list dirty;
    struct list unauthenticated; /* accepted, not UP; oldest first */
    unsigned unauthenticated_count;
    uint32_t connection_count; /* links that are not CLOSED */
    uint32_t connections_max;
    struct loop_timer *timer;
    uint64_t step_at_ns;
    uint64_t turned_ns;  /* when the loop was last seen to run */
    uint64_t ping_at_ns; /* nobody waits for a ping before */
    struct rng rng;
    struct buf scratch; /* one frame under construction */
    struct link_stats stats;
};

/* link.c: life of a link. */
void link_move(struct link *link, enum link_state state);

/* Close it; tells on_down where it was UP. `refused` makes the next dial wait longer. */
void link_close(struct link *link, bool refused);

/* The link is no longer what its target has or waits for; a failure where it was not UP. */
void link_detach(struct link *link, bool refused);

/* Its connection is closed: free it. */
void link_free(struct link *link);

/* Wake the timer at that time at the latest. */
void links_wake(struct links *links, uint64_t at_ns);

/* This node is in no cluster, and asks for a certificate. */
bool links_joining(const struct links *links);

/* What it asks holds the secret of a join token. */
void links_forget_question(struct links *links);

/* Tell the other end why not, then close. */
void link_refuse(struct link *link, enum link_refusal code, const char *why);

/* The other end has shown that node's certificate, or needs none. */
bool link_proves_id(const struct link *link, uint64_t id);

/* May that address be used here? */
bool links_address_fine(const struct links *links, struct slice text, struct address *out_address);

/* Where the other end of an accepted connection is, as far as the kernel knows. */
void link_text_remote(const struct link *link, char out_text[ADDRESS_TEXT_LEN]);

void link_mark_dirty(struct link *link);
void link_drop_bulk(struct link *link);
void link_leave(struct link *link);
void link_send_rest(struct link *link);

/* Frees the links once the server and every link are closed. */
void links_finish_close(struct links *links);

/* dial.c: how connections come about. */

/* Parts of links_open(), which tells its caller why not. */
NODISCARD enum status links_set_addresses(struct links *links, const struct link_config *config,
                                          struct address *out_listen, char *out_why);
NODISCARD enum status links_bind_server(struct links *links, const struct address *address,
                                        char *out_why);

/* Dial whoever is due, and wake the timer for the others. */
void links_step_targets(struct links *links, uint64_t now_ns);

void links_step_twin_probe(struct links *links, uint64_t now_ns);
void links_dial(struct links *links, struct link_target *target, uint64_t now_ns);

void link_socket_address(const struct address *address, struct sockaddr_storage *out_name);

/* handshake.c: who is at the other end. */
void link_send_hello(struct link *link);

/* A frame that came before the link was UP, or a REFUSED at any time. */
void link_on_handshake_frame(struct link *link, const struct link_frame *frame);

/* The connection ended before the link was UP, or broke: close it, and say why if refused. */
void link_end(struct link *link, enum status status);

/* Somebody speaks TLS to a node that does not. */
void link_refuse_tls(struct link *link);

/* link_twin.c: two processes with one node id. */
uint64_t links_uptime_ns(const struct links *links);
bool link_is_twin_probe(const struct link *link);

/* The answer to our twin probe; and a HELLO that has our own node id. */
void link_take_twin_welcome(struct link *link, const struct link_hello *hello);
void link_take_twin_hello(struct link *link, const struct link_hello *hello);

/* False: that refusal is not about a twin, and the link is as it was. */
bool link_take_twin_refusal(struct link *link, const struct link_refused *refused);

/* False: another process of that node keeps its link, and this one is refused. */
bool link_admits(struct link *link, const struct link_hello *hello);

/* The link comes up with that greeting. */
void link_set_incumbent(struct link *link, const struct link_hello *hello);
void link_take_twin_frame(struct link *link, struct slice payload);

/* link_io.c: frames in and out. */
extern const struct conn_callbacks link_conn_callbacks;
void link_write(struct link *link);

/* At the end of a turn: whoever has heard nothing of us for a while hears that we live. */
void links_ping(struct links *links, uint64_t now_ns);
bool links_send(void *ctx, uint64_t peer_id, enum frame_type type, bool bulk, struct slice payload);
bool links_wait(void *ctx, uint64_t peer_id);

#endif
