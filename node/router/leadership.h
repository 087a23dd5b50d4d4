/* Tracks which node leads, as far as this node knows, and whether this node is ready.
 *
 * There are two sources: the local replica, on a member with a log, and the LEADER frames with
 * which a leader announces itself. The source with the higher term wins. A term has only one
 * leader, so the sources cannot contradict each other. The result is only a hint: a node refuses a
 * request that was meant for another leader or term.
 *
 * A frame that is older than the timeout gives way to a live leader of a lower term. Its
 * sender may have been rolled back to when it was the only voter. Such a node elects itself in any
 * term, and the cluster may never reach that term.
 *
 * Ready means caught up now. A follower with a log is ready if it has reached a read point of the
 * current leader since it last lost that leader, still receives its heartbeats, and does not lag
 * (lag.h) behind their commit index. While its table is stale, the heartbeats suffice. A leader is
 * ready if it commits what it appends. A node without a log is ready if it has heard from a leader
 * within the timeout.
 *
 * A follower whose table trails a live leader for a second sends reads and watches to that leader,
 * until it has caught up and its disk is not slow. Pure. */
#ifndef NODE_ROUTER_LEADERSHIP_H_
#define NODE_ROUTER_LEADERSHIP_H_

#include <stdint.h>

#include "fsm/base/units.h"
#include "node/router/lag.h"

#define LEADERSHIP_TIMEOUT_NS (1000u * NS_PER_MS) /* until leadership_set_timeout() */

/* The state of the local replica, as far as it matters for routing. */
struct leadership_replica {
    uint64_t node_id;
    bool running; /* the replica is in REPLICA_STATE_RUNNING and can take requests */
    /* This node is a voter or standby, and applies entries to its own lease table. */
    bool has_table;
    /* That table has fallen behind while the disk was stalled, so the leader answers all reads. */
    bool table_stale;
    bool table_loading; /* see struct route */
    bool leader;
    /* This node leads and can serve requests: it has applied an entry of its own term, its state is
     * consistent, and it is not transferring leadership. */
    bool serving;
    uint64_t term;
    uint64_t leader_id; /* the leader that the replica knows; 0: none */
};

/* The local replica's progress through the log. The caller updates it in every loop turn. */
struct leadership_progress {
    /* The index to catch up with: on the leader its last log index, elsewhere the leader's commit
     * index. */
    uint64_t target_index;
    uint64_t index; /* the last index applied; on a follower, applied and also on disk */
    uint64_t applied_index;
    bool disk_slow;
    bool leader_silent;  /* the leader's heartbeats have stopped, though its link may be up */
    bool append_refused; /* on the leader: too few voters have room for another entry */
};

/* Where this node sends requests: nowhere yet, to its own replica, or to a peer that leads. */
enum route_kind {
    /* No leader is known, or this node leads but cannot serve requests now, as right after its
     * election. */
    ROUTE_KIND_NONE,
    ROUTE_KIND_SELF,
    ROUTE_KIND_PEER,
};

struct route {
    enum route_kind kind;
    uint64_t peer_id;
    uint64_t term;
    /* This node may answer reads from its own lease table. */
    bool has_table;
    /* The table lacks entries that this node had before it started, so even a stale read needs a
     * leader. */
    bool table_loading;
    uint64_t node_id;
};

/* The contents of a received LEADER frame, in which a peer names the leader that it knows. */
struct leadership_news {
    uint64_t peer_id; /* the sender of the frame */
    uint64_t term;
    uint64_t leader_id; /* the leader that the sender names; 0: it knows none */
    bool serving;
};

struct leadership {
    uint64_t timeout_ns;
    struct leadership_replica replica;
    uint64_t highest_term;  /* of all LEADER frames that were accepted */
    uint64_t accepted_ns;   /* when the last LEADER frame was accepted */
    uint64_t received_term; /* the term of that frame; 0: none, or it has given way */
    /* The leader named in the last accepted LEADER frame; 0: none, or its link broke. */
    uint64_t received_id;
    bool received_serving;
    uint64_t received_ns;
    /* The latest term whose leader has answered a read of this node; 0: none. */
    uint64_t reached_term;
    uint64_t reached_ns;
    struct leadership_progress progress;
    struct lag lag;
    struct lag table_lag; /* of a follower's applied index alone */
    bool reads_at_leader; /* because of that lag */
    /* The process was stalled, and has not caught up with a read index from the leader since. */
    bool paused;
};

void leadership_init(struct leadership *leadership);

/* Sets for how long this node may trail its leader, or have no news of it, and still be ready. */
void leadership_set_timeout(struct leadership *leadership, uint64_t timeout_ns);

void leadership_set_replica(struct leadership *leadership,
                            const struct leadership_replica *replica);

/* Returns true if the route changes: a LEADER frame has given way to the replica's leader, or reads
 * move to or from the leader. */
bool leadership_set_progress(struct leadership *leadership,
                             const struct leadership_progress *progress, uint64_t now_ns);

/* Reports that the process did not run for `pause_ns`. After a pause of the timeout or more its
 * knowledge is out of date, so a node with a log is not ready until it has applied a new read index
 * from the leader. */
void leadership_paused(struct leadership *leadership, uint64_t pause_ns);

/* Records a LEADER frame, in which a peer names the leader that it knows. A frame in which the
 * sender names another node as leader is accepted only if no leader of that term or a later one is
 * known from a frame. */
void leadership_receive(struct leadership *leadership, const struct leadership_news *news,
                        uint64_t now_ns);
void leadership_peer_down(struct leadership *leadership, uint64_t peer_id);

/* Records that the leader of `term` has answered this node: a node with a lease table has applied
 * the read index that it got, or a node without one has received the reply to a forwarded read. */
void leadership_reached(struct leadership *leadership, uint64_t term, uint64_t now_ns);

struct route leadership_route(const struct leadership *leadership);

/* Returns the id of the leader as far as this node knows, or 0 if it knows none. Also stores the
 * term, and whether that leader can serve requests now. */
uint64_t leadership_leader(const struct leadership *leadership, uint64_t *out_term,
                           bool *out_serving);

/* Returns the leader's id, or 0 if none is known or the leader has fallen silent. This differs from
 * leadership_leader() because only voters forget a silent leader by themselves. */
uint64_t leadership_live_leader(const struct leadership *leadership, uint64_t now_ns);

/* Returns true if this node leads and its entries are refused or take too long to commit. */
bool leadership_commit_stalled(const struct leadership *leadership);

bool leadership_ready(const struct leadership *leadership, uint64_t now_ns,
                      uint64_t *out_checked_ns);

/* Returns the time at which a node without a log stops being ready unless it hears from its leader
 * again. Returns UINT64_MAX if no such time is pending. */
uint64_t leadership_ready_until_ns(const struct leadership *leadership, uint64_t now_ns);

/* Returns true if this node has to obtain a read point (Raft's read index) from the leader before
 * it can be ready: it has reached none in this term, or none since its process was stalled. */
bool leadership_wants_probe(const struct leadership *leadership);

#endif
