/* Payloads of the frames that nodes send each other beside the replica's own: forwarded commands,
 * read points, whole reads, who leads, who is a member, the wish to be admitted, digests, what
 * gossip knows, keys, and orders about members.
 *
 * Fixed little-endian fields, then at most one run of bytes; the layouts are in the .c file.
 * Pure. Decoding trusts nothing: a payload that is too short, too long or has a field out of its
 * range is STATUS_MALFORMED, and whoever sent it is not worth an answer. Decoded slices borrow from
 * the payload. Encoding appends to `out`, which the caller has cleared. */
#ifndef NODE_NET_PEER_FRAME_H_
#define NODE_NET_PEER_FRAME_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"
#include "fsm/base/status.h"
#include "fsm/types.h"

/* A forwarded command is one part of a request and fits an entry. */
#define PEER_FRAME_COMMAND_LEN_MAX ENTRY_LEN_MAX
#define PEER_FRAME_MESSAGE_LEN_MAX MESSAGE_LEN_MAX /* a query's request, a reply, a result */
#define PEER_FRAME_ADDRESS_LEN_MAX 127u            /* host:port */
#define PEER_FRAME_PEERS_MAX       1024u
#define PEER_FRAME_TABLE_LEN_MAX   (256u * 1024u)

/* What stands for "no deadline" where milliseconds left are sent (settle has none). */
#define PEER_FRAME_NO_DEADLINE UINT32_MAX

/* FORWARD: one command for the leader of one term. */
struct frame_forward {
    uint64_t number;  /* grows with every frame of the sender; what does not grow is a copy */
    uint64_t ticket;  /* the sender's: comes back in the reply */
    uint32_t attempt; /* which sending of that ticket; comes back too */
    uint64_t term;    /* of the leader it is meant for */
    uint32_t left_ms; /* until its deadline, from receipt; PEER_FRAME_NO_DEADLINE: none */
    struct slice command;
};

struct frame_forward_reply {
    uint64_t ticket;
    uint32_t attempt;
    enum status status;
    struct slice result; /* OK: the encoded struct result */
};

struct frame_read_point {
    uint64_t ticket;
    uint64_t term;
};

struct frame_read_point_reply {
    uint64_t ticket;
    enum status status;
    uint64_t index; /* OK only */
    uint64_t clock_ms;
};

/* QUERY: a whole read in the bytes of the local API, without a deadline of its own. */
struct frame_query {
    uint64_t ticket;
    uint64_t term;
    uint32_t left_ms;
    struct slice request;
};

struct frame_query_reply {
    uint64_t ticket;
    enum status status;
    struct slice reply; /* OK: in the bytes of the local API */
};

/* LEADER: what the sender knows about leadership; a leader says it of itself. */
struct frame_leader {
    uint64_t term;
    uint64_t leader_id; /* 0: unknown */
    bool serving;       /* it has applied an entry of its own term */
};

/* Bits of frame_health.conditions. A receiver ignores those that it does not know. */
enum frame_condition {
    FRAME_CONDITION_LOG_INCOMPLETE = 1 << 0,
    FRAME_CONDITION_DISK_SLOW = 1 << 1,
    FRAME_CONDITION_DISK_FULL = 1 << 2,
    FRAME_CONDITION_BEHIND = 1 << 3,
    FRAME_CONDITION_RECEIVER_ONE_WAY = 1 << 4, /* the sender cannot connect to the receiver */
};

/* A health report (health.h). It travels as a LEADER frame that is longer than the one above: a
 * release without reports ignores that, but closes the link on a type that it does not know. */
struct frame_health {
    uint64_t term;
    uint64_t leader_id;     /* that the sender hears, or itself; 0: none */
    bool stalled;           /* it leads and cannot commit */
    bool unfit;             /* it should not be made the leader */
    uint8_t voters_missing; /* of a leader: voters that are out of reach or behind */
    uint8_t voters_linked;  /* of a voter: to how many it has a link, counting itself */
    uint8_t members_linked; /* likewise, of all roles */

    /* The extended form adds the next two fields. Release 0.2.0 ignores a report of that length, so
     * a node sends each report in both forms. */
    bool extended;
    uint16_t conditions;   /* enum frame_condition */
    uint8_t voters_wanted; /* of a leader: the cluster's setting */
};

/* PEERS: from a leader, what each node is to the cluster, and where it is. */
struct frame_peer {
    uint64_t id;
    uint8_t role;         /* enum role of fsm/role.h; any other number counts as ROLE_NONE */
    struct slice address; /* 1..PEER_FRAME_ADDRESS_LEN_MAX bytes */
};

/* ADMIT: a node asks the leader to be added; the reply of one that does not lead names who does. */
struct frame_admit {
    uint64_t node_id;
    struct slice address;
};

struct frame_admit_reply {
    enum status status;
    uint64_t leader_id;   /* 0: unknown */
    struct slice address; /* of the leader; empty: unknown */
};

/* DIGEST: of the sender's whole state once the entry at `index` was applied. */
struct frame_digest {
    uint64_t index; /* from 1 on */
    uint64_t digest;
};

/* GOSSIP: all that the sender knows of members, and what only it can say of itself: its clocks, and
 * which version of the cluster's keys it has taken over. */
struct frame_gossip {
    bool answer;            /* send yours */
    uint64_t wall_ms;       /* Unix time as the sender sees it */
    uint64_t uptime_ms;     /* since its start */
    uint64_t trust_version; /* on its disk, and used; 0: none */
    struct slice table;     /* as node/net/gossip/packet.h says; at most PEER_FRAME_TABLE_LEN_MAX */
};

/* JOIN: a node that has a join token, and no certificate yet. */
#define PEER_FRAME_SECRET_LEN          16u
#define PEER_FRAME_REQUEST_LEN_MAX     960u
#define PEER_FRAME_CERTIFICATE_LEN_MAX 8192u
#define PEER_FRAME_TRUST_LEN_MAX       65536u
#define PEER_FRAME_WHY_LEN_MAX         255u

struct frame_join {
    uint16_t version; /* of what follows; a decoder knows only its own */
    const uint8_t *secret;
    struct slice request; /* for a certificate */
};

#define PEER_FRAME_JOIN_VERSION 1u

/* Only the leader lets nodes in; anybody else says who leads. */
struct frame_join_reply {
    enum status status;
    uint64_t leader_id;   /* 0: unknown */
    struct slice address; /* of the leader; empty: unknown */
    struct slice why;     /* a sentence, unless the status is OK; the rest only if it is */
    struct cluster_identity identity;
    struct slice certificate;
    struct slice trust; /* the text of credentials.h */
};

/* TRUST_ASK: what a member has of the cluster's keys. */
struct frame_trust_ask {
    uint64_t version;     /* of its trust */
    bool signs;           /* it has the authority's key */
    bool other_key;       /* somebody there wants another gossip key than that version has */
    bool other_ca;        /* likewise */
    struct slice request; /* for a new certificate; empty: the one that it has will do */
};

/* TRUST: the answer, and what a leader says by itself when something has changed. */
struct frame_trust {
    struct slice certificate; /* empty: none was asked for */
    struct slice trust;
};

#define RECONFIG_TEXT_LEN 256u

/* The values are part of the peer protocol. */
enum reconfig_kind {
    RECONFIG_KIND_TRANSFER = 1,
    RECONFIG_KIND_REMOVE = 2,
    RECONFIG_KIND_REPLACE = 3,
    RECONFIG_KIND_LEAVE = 4,
};

struct reconfig_request {
    enum reconfig_kind kind;
    uint64_t id;  /* of the member; transfer: 0 for whoever is best */
    bool force;   /* remove: also one that is there */
    bool dry_run; /* only say what would be done */
    bool begun;   /* an earlier asking was accepted */
    /* Of the leader that was asked first. 0: nobody was, or whoever was has done nothing; of a
     * transfer only the former. */
    uint64_t term;
};

enum reconfig_state {
    RECONFIG_STATE_DONE = 1,
    RECONFIG_STATE_PLANNED = 2,   /* a dry run: it can be done */
    RECONFIG_STATE_UNDER_WAY = 3, /* ask again */
};

/* ORDER: what reconfig_validate() is asked; from a member that leaves only for itself. */
struct frame_reconfig {
    uint64_t ticket;
    struct reconfig_request request;
};

struct frame_reconfig_reply {
    uint64_t ticket;
    enum status status;        /* OK, those of reconfig_validate(), or why this node can't judge */
    enum reconfig_state state; /* OK only */
    struct slice text;         /* printable ASCII, shorter than RECONFIG_TEXT_LEN */
};

/* ROLE: from the leader to those who don't hear it from the log. */
struct frame_role_notice {
    uint64_t term;
    bool member; /* as a spare; false: it is none */
};

void frame_forward_encode(const struct frame_forward *frame, struct buf *out);
void frame_forward_reply_encode(const struct frame_forward_reply *frame, struct buf *out);
void frame_read_point_encode(const struct frame_read_point *frame, struct buf *out);
void frame_read_point_reply_encode(const struct frame_read_point_reply *frame, struct buf *out);
void frame_query_encode(const struct frame_query *frame, struct buf *out);
void frame_query_reply_encode(const struct frame_query_reply *frame, struct buf *out);
void frame_leader_encode(const struct frame_leader *frame, struct buf *out);
void frame_health_encode(const struct frame_health *frame, struct buf *out);
void frame_peers_encode(const struct frame_peer *peers, uint32_t count, struct buf *out);
void frame_admit_encode(const struct frame_admit *frame, struct buf *out);
void frame_admit_reply_encode(const struct frame_admit_reply *frame, struct buf *out);
void frame_digest_encode(const struct frame_digest *frame, struct buf *out);
void frame_gossip_encode(const struct frame_gossip *frame, struct buf *out);
void frame_reconfig_encode(const struct frame_reconfig *frame, struct buf *out);
void frame_reconfig_reply_encode(const struct frame_reconfig_reply *frame, struct buf *out);
void frame_role_encode(const struct frame_role_notice *frame, struct buf *out);
void frame_join_encode(const struct frame_join *frame, struct buf *out);
void frame_join_reply_encode(const struct frame_join_reply *frame, struct buf *out);
void frame_trust_ask_encode(const struct frame_trust_ask *frame, struct buf *out);
void frame_trust_encode(const struct frame_trust *frame, struct buf *out);

/* STATUS_OK or STATUS_MALFORMED. */
NODISCARD enum status frame_forward_decode(struct slice payload, struct frame_forward *out_frame);
NODISCARD enum status frame_forward_reply_decode(struct slice payload,
                                                 struct frame_forward_reply *out_frame);
NODISCARD enum status frame_read_point_decode(struct slice payload,
                                              struct frame_read_point *out_frame);
NODISCARD enum status frame_read_point_reply_decode(struct slice payload,
                                                    struct frame_read_point_reply *out_frame);
NODISCARD enum status frame_query_decode(struct slice payload, struct frame_query *out_frame);
NODISCARD enum status frame_query_reply_decode(struct slice payload,
                                               struct frame_query_reply *out_frame);
NODISCARD enum status frame_leader_decode(struct slice payload, struct frame_leader *out_frame);
NODISCARD enum status frame_health_decode(struct slice payload, struct frame_health *out_frame);

/* Writes at most `count_max` peers, which is at least what the payload announces or it is
 * MALFORMED. */
NODISCARD enum status frame_peers_decode(struct slice payload, uint32_t count_max,
                                         struct frame_peer *out_peers, uint32_t *out_count);
NODISCARD enum status frame_admit_decode(struct slice payload, struct frame_admit *out_frame);
NODISCARD enum status frame_admit_reply_decode(struct slice payload,
                                               struct frame_admit_reply *out_frame);
NODISCARD enum status frame_digest_decode(struct slice payload, struct frame_digest *out_frame);
NODISCARD enum status frame_gossip_decode(struct slice payload, struct frame_gossip *out_frame);
NODISCARD enum status frame_reconfig_decode(struct slice payload, struct frame_reconfig *out_frame);
NODISCARD enum status frame_reconfig_reply_decode(struct slice payload,
                                                  struct frame_reconfig_reply *out_frame);
NODISCARD enum status frame_role_decode(struct slice payload, struct frame_role_notice *out_frame);

/* STATUS_INCOMPATIBLE as well: of another version. */
NODISCARD enum status frame_join_decode(struct slice payload, struct frame_join *out_frame);
NODISCARD enum status frame_join_reply_decode(struct slice payload,
                                              struct frame_join_reply *out_frame);
NODISCARD enum status frame_trust_ask_decode(struct slice payload,
                                             struct frame_trust_ask *out_frame);
NODISCARD enum status frame_trust_decode(struct slice payload, struct frame_trust *out_frame);

#endif
