/* The interface between a node and its peers: typed frames sent to a node id, best effort.
 *
 * node/net/link/links implements it with connections, and the simulator with a network that delays,
 * drops, duplicates and partitions. Order is kept per peer while a link lasts; nothing else is
 * guaranteed. */
#ifndef NODE_NET_TRANSPORT_H_
#define NODE_NET_TRANSPORT_H_

#include <stdint.h>

#include "fsm/base/slice.h"

/* The types of peer frames. The values are part of the peer protocol; 1..15 belong to the link
 * itself. */
enum frame_type {
    FRAME_TYPE_HELLO = 1,   /* opens the handshake: versions, cluster, node id and address */
    FRAME_TYPE_WELCOME = 2, /* answers a HELLO with the same fields; the link is then up */
    FRAME_TYPE_REFUSED = 3, /* refuses the handshake, with a code and a reason */
    FRAME_TYPE_PING = 4,    /* a keepalive; a link silent for 300 ms is suspect, for 2 s dead */
    FRAME_TYPE_JOIN = 5,    /* sent instead of HELLO by a joining node, to request a certificate */
    FRAME_TYPE_JOIN_REPLY = 6,
    /* A ping that also announces that the sender is idle and pings less often, so the receiver
     * reports it silent only after 600 ms. */
    FRAME_TYPE_REST = 7,
    /* Detects two processes with one node id (twin.h). Sent only to a peer whose hello had an
     * uptime. */
    FRAME_TYPE_TWIN = 8,
    FRAME_TYPE_REPLICA = 16,
    FRAME_TYPE_FORWARD = 17, /* a command forwarded to the leader of a term */
    FRAME_TYPE_FORWARD_REPLY = 18,
    /* Asks the leader for the log index that the sender must apply before it serves a linearizable
     * read (Raft's read index). */
    FRAME_TYPE_READ_POINT = 19,
    FRAME_TYPE_READ_POINT_REPLY = 20,
    FRAME_TYPE_QUERY = 21, /* a read that a node without a log forwards to be answered for it */
    FRAME_TYPE_QUERY_REPLY = 22,
    FRAME_TYPE_LEADER = 23, /* announces the leader of a term, and whether it is serving */
    FRAME_TYPE_PEERS = 24,  /* from the leader: the members and their roles */
    FRAME_TYPE_ADMIT = 25,  /* a new node asks to be added */
    FRAME_TYPE_ADMIT_REPLY = 26,
    FRAME_TYPE_DIGEST = 27, /* a hash of the sender's whole state at a log index */
    FRAME_TYPE_GOSSIP = 28, /* the sender's complete gossip table of members */
    /* Reports which version of the cluster's keys the sender has, and may request a new certificate
     * or a key rotation. */
    FRAME_TYPE_TRUST_ASK = 29,
    /* Delivers the cluster's keys to a member, and a new certificate if it has requested one. */
    FRAME_TYPE_TRUST = 30,
    /* Asks the leader to transfer the leadership, to remove or replace a member, or to let the
     * sender leave. */
    FRAME_TYPE_RECONFIG = 31,
    FRAME_TYPE_RECONFIG_REPLY = 32,
    FRAME_TYPE_ROLE = 33, /* from the leader: the receiver is a spare, or is not a member */
};

/* The maximum payload in bytes of a REPLICA frame, which carries a Raft message. */
#define FRAME_REPLICA_LEN_MAX (5u * 1024u * 1024u)

/* The maximum payload in bytes of any frame. The reply to a query is the largest. */
#define FRAME_LEN_MAX (9u * 1024u * 1024u)

/* How much a node needs its link to a peer (node/cluster/mesh.h). */
enum link_need {
    LINK_NEED_NONE,    /* the node does not dial the peer, but accepts its link */
    LINK_NEED_RESTING, /* this node has no log, so the link is pinged rarely even under load */
    /* The peer has no log. The link rests too, and this node must notice the peer's death early. */
    LINK_NEED_WATCHING,
    LINK_NEED_FULL,
};

struct transport {
    void *ctx;

    /* Queues a copy of the frame for the peer. Returns false, and drops the frame, if there is no
     * link or its queue is full. `bulk` frames are sent after all other queued frames. */
    bool (*send)(void *ctx, uint64_t peer_id, enum frame_type type, bool bulk,
                 struct slice payload);

    /* Returns true while bytes from an earlier event loop iteration are still queued for this peer,
     * so a new frame would wait behind them. It becomes false in a later iteration, or the link
     * breaks. */
    bool (*waits)(void *ctx, uint64_t peer_id);

    /* Returns true if the peer has connected to this node, but this node has not yet reached the
     * peer at its advertised address. May be NULL if every linked peer is reachable. */
    bool (*one_way)(void *ctx, uint64_t peer_id);

    /* Returns true if, in addition, an attempt to reach the peer has failed. May be NULL too. */
    bool (*dial_failed)(void *ctx, uint64_t peer_id);
};

#endif
