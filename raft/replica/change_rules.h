/* Whether one member may change now.
 *
 * libraft changes one member per entry and checks nothing else: not that the leader has committed
 * in its own term, not that the others know of the change before, not that a majority of what would
 * remain is there. A cluster that shrinks or grows at the wrong moment can be left without a
 * possible leader, all its nodes alive. So each change waits for quiet ground:
 *
 *   - no other change is under way, and the leader serves
 *   - a majority of those who will vote is there and has the last change on its disk
 *   - who becomes a voter is one of them, has been a standby, and its log is close to the leader's
 *   - who becomes a spare knows why: a spare hears nothing of the log any more, and one that still
 *     takes itself for a voter would stand for election
 *
 * A voter that is gone, or whose disk is stuck, may lack the last change: else nobody could ever
 * take its place.
 *
 * Who should have which role is not decided here but in node/membership/roles. Pure. */
#ifndef RAFT_REPLICA_CHANGE_RULES_H_
#define RAFT_REPLICA_CHANGE_RULES_H_

#include "raft/replica/replica.h"

/* How far behind the leader a new voter may be: what may be unacknowledged. */
#define CHANGE_RULES_LAG_MAX 64u

struct change_view {
    uint64_t self_id; /* the leader */
    const struct replica_member *members;
    unsigned count;
    uint64_t last_index;   /* of the leader's log */
    uint64_t change_index; /* entry of the last configuration */
    bool running;          /* a change is not committed, or catching up */
    bool serving;          /* an entry of the leader's own term is applied */
};

/* Whether a new spare may be added now. It changes no majority, so that only a change under way and
 * a leader that does not serve stand against it. */
bool change_rules_may_admit(const struct change_view *view);

/* Whether that member, which is not the leader, may get another role; NONE: leave. */
bool change_rules_may_assign(const struct change_view *view, uint64_t id, enum role role);

#endif
