/* Decides what a node does when it meets a peer from another generation of its cluster. Pure.
 *
 * A recovery goes on with the table of one survivor, under a higher generation. The nodes that it
 * left behind may still be a majority of the old cluster, and serve until they meet the new one.
 * A recovery on a node that the cluster has removed is *stray*: a drill, or a mistake. It has left
 * nobody behind, so it is the recovery that must stop.
 *
 * Both ends of a handshake look themselves up in this table. test_meeting.c plays its rows.
 *
 *   | the peer  | this node is | its leader | this node     |
 *   |-----------|--------------|------------|---------------|
 *   | older     | ephemeral    | any        | goes on       |
 *   | older     | persistent   | any        | records loss  |
 *   | newer     | with a log   | any        | stops         |
 *   | newer     | without one  | any        | follows       |
 *   | equal     | any          | any        | stops         |
 *   | stray     | any          | known      | disowns       |
 *   | stray     | any          | awaited    | goes on       |
 *   | stray     | with a log   | gone       | stops         |
 *   | stray     | without one  | gone       | follows       |
 *   | disowning | any          | any        | stops         |
 *
 * So an older node stops or follows, unless it disowns the newer one, which then stops. Of two
 * equal ones both stop, until an operator recovers one of them again. The word of an ephemeral peer
 * never gets here (handshake.c), since such a peer has no table.
 *
 * Two nodes meet only if they accept each other's certificates. So a recovery during an unfinished
 * rotation of the CA can lock a sidecar out, which then logs link_refused and must be replaced. */
#ifndef NODE_CLUSTER_MEETING_H_
#define NODE_CLUSTER_MEETING_H_

#include "fsm/codec/types.h"

enum meeting_peer {
    MEETING_PEER_OLDER,
    MEETING_PEER_NEWER,
    MEETING_PEER_EQUAL, /* a separate recovery to the same generation */
    /* Recovered from our generation, on none of the members that this node knows. */
    MEETING_PEER_STRAY,
    /* Of the generation from which ours was recovered, and it says that ours is stray. */
    MEETING_PEER_DISOWNING,
};

enum meeting_leader {
    MEETING_LEADER_KNOWN,
    MEETING_LEADER_AWAITED, /* none, but not for longer than an election or a start can take */
    /* This node may have missed a new member, or the operator may have chosen that recovery. */
    MEETING_LEADER_GONE,
};

enum meeting_action {
    MEETING_ACTION_GO_ON,
    /* Goes on. The peer's grants are lost, so the cluster raises its tokens above theirs. */
    MEETING_ACTION_RECORD_LOSS,
    /* The same, and tells the peer to stop. Otherwise new nodes would join the stray recovery. */
    MEETING_ACTION_DISOWN,
    MEETING_ACTION_FOLLOW, /* asks to be admitted to the peer's generation */
    MEETING_ACTION_STOP,   /* permanently: see superseded.h */
};

/* What this node knows of itself. */
struct meeting_self {
    struct cluster_identity identity;
    const uint64_t *member_ids;
    unsigned member_count;
    bool is_ephemeral;
    bool has_log;
};

/* `disowns` is the flag of the peer's hello. */
enum meeting_peer meeting_classify(const struct meeting_self *self,
                                   const struct cluster_identity *theirs, bool disowns);

enum meeting_action meeting_decide(const struct meeting_self *self, enum meeting_peer peer,
                                   enum meeting_leader leader);

#endif
