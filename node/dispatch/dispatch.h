/* A whole node without its input and output: router, forwarding, reads and replica, wired.
 *
 * The service (local API) and the simulator's clients hand calls in; frames of peers come in,
 * frames to peers go out through the transport; time is passed in. Decisions about requests live in
 * the pure router; this module carries its effects out on the replica and the transport.
 *
 * The life of a call: dispatch_submit -> `on_done` once with the reply -> dispatch_delivered, which
 * says whether the reply was wholly written. Then the number is confirmed, or, for a grant that
 * nobody learned of and for a call that ended UNKNOWN, settled. A call without an answer at its
 * deadline is answered then: UNAVAILABLE if it was certainly not done, else UNKNOWN. */
#ifndef NODE_DISPATCH_DISPATCH_H_
#define NODE_DISPATCH_DISPATCH_H_

#include "fsm/fsm.h"
#include "node/dispatch/call.h"
#include "node/membership/health_monitor.h"
#include "node/membership/reconfig.h"
#include "node/net/transport.h"

struct digest_vote;
struct dispatch;
struct replica;
struct swim;

struct dispatch_config {
    struct replica *replica;
    struct transport transport;
    uint64_t seed; /* of back-off and numbering nonces */
    /* The clock as it is at this very moment: how long the reads of a turn take. */
    uint64_t (*clock_ns)(void *ctx);
    void *clock_ctx;
};

struct dispatch *dispatch_create(const struct dispatch_config *config);

/* The newest format (FORMAT_VERSION) that everybody understands who applies the log; 0: somebody
 * has not said yet. What needs a newer one is refused from now on, here and by this node as the
 * leader: an entry that a member can't read would end it. Until this is called everybody is taken
 * to be of this release. */
void dispatch_set_format(struct dispatch *dispatch, uint32_t format);

/* Keeps this node from proposing commands, its own and forwarded ones, and from being ready.
 * With NOT_SERVING calls wait; with QUARANTINED they are refused at once; OK ends the fence.
 * Elections, replication and reconfiguration go on. */
void dispatch_set_fence(struct dispatch *dispatch, enum status fence);

/* Take a call. Refused at once (no on_done): OVERLOADED, CLOSING, UNINITIALISED, INCOMPATIBLE for
 * an operation that some member does not know, HINDERED for one of the Redis port while a member
 * has not reported its format, and QUARANTINED while the state here can't be believed. */
NODISCARD enum status dispatch_submit(struct dispatch *dispatch, struct dispatch_call *call,
                                      uint64_t now_ns);

/* Counts a call that a front end answered as UNAVAILABLE without the dispatcher having taken it. */
void dispatch_count_unavailable(struct dispatch *dispatch);

/* After on_done: the reply was wholly written to the caller, or never will be. */
void dispatch_delivered(struct dispatch *dispatch, struct dispatch_call *call, bool wholly,
                        uint64_t now_ns);

/* Before on_done: the caller is gone. No on_done any more; a grant is settled. */
void dispatch_abandon(struct dispatch *dispatch, struct dispatch_call *call, uint64_t now_ns);

/* Watch as `asked` says, a valid request of that method; its names are copied. Refused: OVERLOADED,
 * CLOSING, UNINITIALISED, QUARANTINED; NO_LEADER by a node without a table whose leader has not
 * answered yet, and by a voter that no leader has told since its start what is committed. */
NODISCARD enum status dispatch_watch(struct dispatch *dispatch, struct dispatch_watch *watch,
                                     const struct proto_request *asked, uint64_t now_ns);

/* So many bytes of what on_changes has queued are written; 0: some of a message is. */
void dispatch_watch_written(struct dispatch *dispatch, struct dispatch_watch *watch, size_t len,
                            uint64_t now_ns);

/* Nobody reads it any more; harmless after on_end. */
void dispatch_unwatch(struct dispatch *dispatch, struct dispatch_watch *watch);

/* Peers: frames of the types READ_POINT .. LEADER, FORWARD, REPLICA, DIGEST, ORDER .. ROLE. */
void dispatch_receive(struct dispatch *dispatch, uint64_t peer_id, enum frame_type type,
                      struct slice payload, uint64_t now_ns);
void dispatch_peer_up(struct dispatch *dispatch, uint64_t peer_id, uint64_t now_ns);
void dispatch_peer_down(struct dispatch *dispatch, uint64_t peer_id, uint64_t now_ns);
void dispatch_peer_silent(struct dispatch *dispatch, uint64_t peer_id, uint64_t now_ns);
void dispatch_peer_resumed(struct dispatch *dispatch, uint64_t peer_id, uint64_t now_ns);

/* Give it gossip, borrowed until another one or NULL is given: what members say of themselves
 * counts when this node leads and chooses voters. Without gossip the links alone say who is there,
 * and everybody may vote. Tell it again whenever a member has changed. */
void dispatch_set_gossip(struct dispatch *dispatch, const struct swim *swim);

/* A leader has added this node, now or before an earlier start. From then on the word that it is no
 * member means that it was removed. A node with a log need not be told. */
void dispatch_admitted(struct dispatch *dispatch);

/* This node has gone over to another generation of its cluster, or to another id, and is no member
 * yet. Who led is forgotten: terms may be earlier now. */
void dispatch_begin_anew(struct dispatch *dispatch);

/* Have it done by whoever leads (reconfig.h). A node that is still joining leaves once it is a
 * member; HINDERED: it was none by the deadline. Refused at once: OVERLOADED, CLOSING,
 * UNINITIALISED. */
NODISCARD enum status dispatch_reconfigure(struct dispatch *dispatch, struct reconfig_call *call);

/* The cluster is full, and somebody would join: whom to remove for it (reconfig_member_to_evict).
 * 0: nobody, or this node does not lead. */
uint64_t dispatch_who_makes_room(struct dispatch *dispatch, uint64_t joiner_id);

/* The node closes: what is under way ends UNKNOWN. */
void dispatch_end_reconfigs(struct dispatch *dispatch);

/* The replica's callbacks, passed on by the owner. */
void dispatch_on_view(struct dispatch *dispatch);
void dispatch_on_applied(struct dispatch *dispatch, uint64_t index, const struct changes *changes);

/* At the end of every turn: sends what this turn decided, drives replica_turn. */
void dispatch_turn(struct dispatch *dispatch, uint64_t now_ns);
uint64_t dispatch_next_timer_ns(const struct dispatch *dispatch);

/* The loop stalled this long before this turn's input was read: over 500 ms, what other hosts sent
 * and still waits to be read is refused as not done. */
void dispatch_stalled(struct dispatch *dispatch, uint64_t stall_ns, uint64_t now_ns);

/* What this node believes about leadership: for status, readiness and spares. */
struct dispatch_view {
    uint64_t leader_id; /* 0: unknown */
    uint64_t leader_term;
    bool leader_serving;
    bool spare;   /* the leader says that the log here is no longer kept up */
    bool removed; /* the leader says that this node is no member any more: stop it */
    bool left;    /* it is none since it was asked to leave: stop it */
    bool ready;   /* caught up now, see leadership.h. Never while the state differs */
    uint64_t ready_checked_ns;
    uint32_t format; /* as it was set */
    uint64_t now_ns; /* at which this holds: the latest time that the dispatcher was given */
};
void dispatch_view(const struct dispatch *dispatch, struct dispatch_view *out_view);

/* What this node has measured, and what its peers report. */
void dispatch_health(const struct dispatch *dispatch, struct dispatch_health *out_health);

/* True if that peer is linked and reports that it hears no leader. */
bool dispatch_peer_is_leaderless(const struct dispatch *dispatch, uint64_t peer_id);

/* For replica_transfer(): of the voters that are fit to lead, the one with most of the log. 0:
 * there is none, or this node does not serve. */
uint64_t dispatch_transfer_target(struct dispatch *dispatch);

/* How many voters a majority can be made of now, as the leader sees it; on others 0. */
unsigned dispatch_voters_up(struct dispatch *dispatch);

/* How this node's state compares with that of the other voters. */
const struct digest_vote *dispatch_digest_vote(const struct dispatch *dispatch);

void dispatch_stats(const struct dispatch *dispatch, struct dispatch_stats *out_stats);

/* Refuse new calls; `cb` once nothing waits any more or at `deadline_ns`, when the rest is
 * answered. */
void dispatch_drain(struct dispatch *dispatch, uint64_t deadline_ns, void (*cb)(void *ctx),
                    void *ctx);
void dispatch_destroy(struct dispatch *dispatch);

#endif
