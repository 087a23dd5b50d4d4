/* What the files of the dispatcher share: dispatch.c keeps its life, its turns and what is known of
 * the leader, proposer.c carries commands, reader.c reads, consistency.c
 * digests of the state, watch_hub.c changes of leases, change_feed.c the same for nodes that
 * have no table, autopilot.c who votes, reconfig.c what people want done to
 * members. */
#ifndef NODE_DISPATCH_DISPATCH_INTERNAL_H_
#define NODE_DISPATCH_DISPATCH_INTERNAL_H_

#include "node/dispatch/digest_vote.h"
#include "node/dispatch/dispatch.h"
#include "node/dispatch/forward_gate.h"
#include "node/dispatch/read_reply.h"
#include "node/membership/health.h"
#include "node/membership/members.h"
#include "node/net/peer_frame.h"
#include "node/router/leadership.h"
#include "node/router/router.h"
#include "raft/replica/replica.h"

#define PEERS_UP_MAX  1024u
#define STRANGERS_MAX 16u

/* One command handed to the replica: of this node's router, or of a peer's. */
struct proposal {
    struct replica_proposal replica;
    struct list link; /* in the pool */
    struct dispatch *dispatch;
    struct router_ticket ticket;
    uint64_t peer_id; /* 0: of this node */
};

/* A read point that a peer waits for. */
struct remote_point {
    struct replica_read read;
    struct list link; /* in the pool, or among those that wait */
    struct dispatch *dispatch;
    uint64_t peer_id;
    uint64_t ticket;
};

/* A round of this node's own reads. */
struct own_point {
    struct replica_read read;
    struct dispatch *dispatch;
    uint32_t round;
};

/* A whole read of a node without a table. */
struct remote_query {
    struct list link;
    struct dispatch_call call;
    struct dispatch *dispatch;
    struct proto_request request;
    struct key_item *keys; /* owned */
    uint8_t *bytes;        /* owned: what the request borrows from */
    size_t len;
    uint64_t peer_id;
    uint64_t ticket;
};

/* A member that is asked to give up its vote, for a moment. */
struct relief {
    uint64_t id;
    uint64_t until_ns;
};

/* What a node without a table hears of the leader's changes; see change_feed.c. */
struct feed {
    bool on;          /* there is no table here */
    bool begun;       /* all of the following is known */
    uint64_t ticket;  /* of the last asking */
    uint64_t peer_id; /* who was asked; 0: nobody */
    uint64_t term;
    uint64_t asked_ns;
    uint64_t patience_ns; /* the first answer is waited for so long */
    bool answered;
    uint64_t took_ns;   /* until it came */
    uint64_t ask_at_ns; /* again */
    struct watch_position next;
    uint64_t done_index;   /* entries up to this one were fed */
    uint64_t entry_index;  /* of the one that is not whole yet; 0: none */
    struct changes *entry; /* owned: its changes so far */
};

/* Peers that are no members, while it is made sure that this node leads. */
struct strangers {
    struct replica_read read;
    bool reading;
    uint64_t ids[STRANGERS_MAX];
    uint32_t count;
};

struct dispatch {
    struct replica *replica;
    struct transport transport;
    uint64_t (*clock_ns)(void *ctx);
    void *clock_ctx;
    struct router *router;
    struct forward_gate *forwarder;
    struct leadership leadership;
    struct health *health; /* owned */
    struct replica_view view;
    struct route route;
    bool view_changed;
    bool applied;
    uint32_t format; /* that commands may have */
    uint64_t now_ns;
    uint64_t reading_ns; /* what reads of the table took in this turn */

    struct digest_vote agreement;
    bool standing_changed; /* the state was replaced */
    uint64_t hand_over_at_ns;
    uint32_t hand_overs;
    uint64_t digests_at_ns; /* when they are told again, since one was dropped; UINT64_MAX: never */

    const struct swim *swim; /* borrowed; NULL: no gossip */
    struct members members;
    struct roles roles;
    uint64_t look_term; /* in which members and roles began */
    uint64_t look_at_ns;
    uint32_t heirs;      /* that leadership was offered to, because this node may not vote */
    uint64_t heir_at_ns; /* not again before */
    struct relief reliefs[REPLICA_MEMBERS_MAX];
    struct strangers strangers;
    bool admitted;        /* a leader has added this node */
    bool removed;         /* and one has said since that it is no member */
    bool left;            /* by its own wish */
    uint64_t spare_index; /* where its log ended when it was told that it is a spare; 0: not */
    struct list orders;   /* given here */
    uint32_t order_count;
    uint64_t order_ticket;

    struct watchers *watchers; /* owned; NULL: nobody has watched for long */
    uint64_t watched_ns;       /* when somebody did last */
    struct feed feed;
    struct list feedings; /* peers without a table, for this leader to feed */

    struct own_point own_points[READ_QUEUE_ROUNDS_MAX];
    struct list free_proposals;
    uint32_t free_proposal_count;
    uint32_t proposals; /* with the replica */
    struct list free_points;
    struct list points;
    uint32_t point_count;
    struct list queries;
    uint32_t query_count;
    size_t queries_len;

    uint64_t peers_up[PEERS_UP_MAX];
    uint32_t peer_count;
    uint64_t forward_number;
    uint64_t told_term;  /* the last term of its own that this node told its peers of */
    uint64_t tell_at_ns; /* spares are told again; UINT64_MAX: there are none */
    uint64_t probe_at_ns;
    bool unfinished; /* the last turn left something to do */

    struct buf command;
    struct buf frame;
    struct buf message;
    struct proto_decoder *decoder;
    struct read_reply answer;

    void (*drain_cb)(void *ctx);
    void *drain_ctx;
    uint64_t drain_deadline_ns;
    struct dispatch_stats stats;
};

/* --- dispatch.c */

/* The newest format that a command may need now. A cluster is born with the first: nobody has to
 * say that he knows it. */
static inline uint32_t dispatch_format(const struct dispatch *dispatch)
{
    return dispatch->format == 0 ? FORMAT_FIRST : dispatch->format;
}

/* Ask the replica again what it is, and tell the router where the leader is. */
void dispatch_see_view(struct dispatch *dispatch);

/* Answer a call; a peer's read has been delivered by that. */
void dispatch_reply(struct dispatch *dispatch, struct request *request,
                    const struct proto_reply *content);

/* Its link is up, as far as the dispatcher was told. */
bool dispatch_is_linked(const struct dispatch *dispatch, uint64_t peer_id);

/* What stands in `frame`; false: the peer is out of reach or its queue is full. */
bool dispatch_send_frame(struct dispatch *dispatch, uint64_t peer_id, enum frame_type type,
                         bool bulk);

/* What is known here of who leads. */
void dispatch_tell_leader(struct dispatch *dispatch, uint64_t peer_id);

/* --- proposer.c */

/* Effects of the router: a command for the replica here, or for the leader. */
void dispatch_propose(struct dispatch *dispatch, const struct router_effect *effect);
void dispatch_forward(struct dispatch *dispatch, const struct router_effect *effect);

/* A router_withdraw_cb: true when the replica has not taken the proposal into its log. */
bool dispatch_withdraw(void *ctx, void *proposal);

/* A deadline as frames have it. Fractions are cut, so that nobody has more time than there is. */
uint32_t dispatch_left_ms(uint64_t deadline_ns, uint64_t now_ns);

/* Frames. */
void dispatch_receive_forward(struct dispatch *dispatch, uint64_t peer_id, struct slice payload);
void dispatch_receive_forward_reply(struct dispatch *dispatch, struct slice payload);

/* --- reader.c */

/* An effect of the router. */
void dispatch_read(struct dispatch *dispatch, const struct read_effect *effect);

/* Frames. */
void dispatch_receive_read_point(struct dispatch *dispatch, uint64_t peer_id, struct slice payload);
void dispatch_receive_read_point_reply(struct dispatch *dispatch, struct slice payload);
void dispatch_receive_query(struct dispatch *dispatch, uint64_t peer_id, struct slice payload);
void dispatch_receive_query_reply(struct dispatch *dispatch, struct slice payload);

void dispatch_query_free(struct remote_query *query);

/* --- watch_hub.c */

/* Whether anybody has a stream here now. */
bool dispatch_is_watched(const struct dispatch *dispatch);

/* Inside the replica: as dispatch_on_applied. */
void dispatch_watch_applied(struct dispatch *dispatch, uint64_t index,
                            const struct changes *changes);

/* The history begins with the state that there is. */
void dispatch_watch_begin(struct dispatch *dispatch);

/* At the end of a turn: give everybody his part of the changes. */
void dispatch_watch_turn(struct dispatch *dispatch);

/* --- change_feed.c */

/* In each turn: ask the leader for changes where that is needed, and see to those who ask here. */
void dispatch_feed_turn(struct dispatch *dispatch);

/* A peer's query whose request is `watch`. */
NODISCARD enum status dispatch_feed_peer(struct dispatch *dispatch,
                                         const struct remote_query *query, uint32_t left_ms);

/* An answer to the last asking. */
void dispatch_feed_receive(struct dispatch *dispatch, const struct frame_query_reply *frame);
void dispatch_feed_end(struct dispatch *dispatch);

/* What was on its way to or from this peer may be lost: whoever watches has to ask again. */
void dispatch_feed_peer_down(struct dispatch *dispatch, uint64_t peer_id);

/* --- consistency.c */

/* The state here is, as far as anybody knows, that of the majority. */
bool dispatch_is_sound(const struct dispatch *dispatch);

/* The configuration may have changed. */
void dispatch_agreement_voters(struct dispatch *dispatch);

/* Inside the replica: an entry was applied, or a snapshot has replaced the state. */
void dispatch_agreement_applied(struct dispatch *dispatch, uint64_t index, bool restored);

/* At the beginning of a turn: tell, compare, and act upon it. */
void dispatch_agreement_turn(struct dispatch *dispatch);
uint64_t dispatch_agreement_timer_ns(const struct dispatch *dispatch);

/* A link came up. */
void dispatch_agreement_meet(struct dispatch *dispatch, uint64_t peer_id);

/* A frame. */
void dispatch_receive_digest(struct dispatch *dispatch, uint64_t peer_id, struct slice payload);

/* --- autopilot.c */

/* In each turn; what changes the members sets `look_at_ns` to 0. */
void dispatch_members_turn(struct dispatch *dispatch);

/* The members as roles and orders judge them; the array is for the view to borrow. */
void dispatch_see_members(struct dispatch *dispatch,
                          struct roles_member out_members[MEMBERS_SEATS_MAX],
                          struct roles_view *out_view);

/* NONE for who is not among them. */
enum replica_member_role dispatch_role_of(const struct replica_member *members, unsigned count,
                                          uint64_t id);

/* While this node leads: tell a spare that it is one, and whoever is no member that it is none. */
void dispatch_tell_role(struct dispatch *dispatch, uint64_t peer_id, bool member);
void dispatch_prove_strangers(struct dispatch *dispatch);
void dispatch_strangers_lost(struct dispatch *dispatch, uint64_t peer_id);

/* This node knows that it was made a member; it may have been removed since. */
bool dispatch_has_joined(const struct dispatch *dispatch);

/* The log here ends where it did when the leader made this node a spare. */
bool dispatch_is_spare(const struct dispatch *dispatch);

/* A frame. */
void dispatch_receive_role(struct dispatch *dispatch, struct slice payload);

/* --- health_monitor.c */

/* In each turn, after the replica's. */
void dispatch_health_turn(struct dispatch *dispatch);

/* --- reconfig.c */

void dispatch_orders_turn(struct dispatch *dispatch);
uint64_t dispatch_orders_timer_ns(const struct dispatch *dispatch);

/* The member was asked to give up its vote. */
bool dispatch_relieved(const struct dispatch *dispatch, uint64_t id);

/* Whoever was asked may never answer: it does not lead any more, or its link broke. */
void dispatch_orders_hasten(struct dispatch *dispatch);

/* This node is no member any more; if it asked to leave, that is done. */
void dispatch_orders_removed(struct dispatch *dispatch);

/* Frames. */
void dispatch_receive_order(struct dispatch *dispatch, uint64_t peer_id, struct slice payload);
void dispatch_receive_order_reply(struct dispatch *dispatch, struct slice payload);

#endif
