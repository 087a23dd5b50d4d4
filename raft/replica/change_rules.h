/* Decides whether the leader may safely add a member, or change its role, now.
 *
 * libraft changes one member per entry and checks nothing else: not that the leader has committed
 * in its own term, not that the others know of the previous change, not that a majority of the new
 * voters is reachable. A cluster that shrinks or grows at the wrong moment can be unable to elect a
 * leader although all its nodes are alive. So each change waits until these conditions hold:
 *
 *   - No other change is in progress, and the leader is serving.
 *   - A majority of the new voters is reachable and has the last change on disk.
 *   - A new voter is a reachable standby that has the last change, and whose log is close to the
 *     leader's.
 *   - A new spare is a standby that has the last change, if it is reachable. A spare receives no
 *     more entries, and would campaign if it still believed itself a voter.
 *
 * A voter that is gone, or whose disk is stuck, may lack the last change; otherwise it could never
 * be replaced.
 *
 * node/membership/roles decides which member should have which role. This module does no I/O. */
#ifndef RAFT_REPLICA_CHANGE_RULES_H_
#define RAFT_REPLICA_CHANGE_RULES_H_

#include "raft/replica/replica.h"

/* A standby may become a voter only if it has acknowledged all but this many entries of the
 * leader's log. */
#define CHANGE_RULES_LAG_MAX 64u

struct change_view {
    uint64_t self_id; /* The leader's node id. */
    const struct replica_member *members;
    unsigned count;
    uint64_t last_index;   /* The last index of the leader's log. */
    uint64_t change_index; /* The log index of the last committed configuration. */
    /* True while a membership change is uncommitted, or a member is catching up for its
     * promotion. */
    bool running;
    bool serving; /* True once the leader has applied an entry of its own term. */
};

/* Returns true if a new spare may be added now. A spare changes no majority, so it is enough that
 * the leader is serving and no other change is in progress. */
bool change_rules_may_admit(const struct change_view *view);

/* Returns true if the member `id` may be given `role` now; ROLE_NONE removes the member. `id` must
 * not be the leader. */
bool change_rules_may_assign(const struct change_view *view, uint64_t id, enum role role);

#endif
