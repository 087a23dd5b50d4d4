/* Validates a reconfiguration request on the leader, and chooses its next step.
 * The verdict has a sentence for the user that says what is or would be done, or what prevents it.
 *
 *     transfer   another voter leads
 *     remove     a member that is down is removed permanently
 *     replace    a standby replaces a voter that is down, without further waiting
 *     leave      a member gives up its vote and is removed, at its own request
 *     stop       a member that is about to stop waits until the quorum can best do without it
 *
 * A request is resent until it is done, so it survives a change of leader. The leader keeps no list
 * of requests: each time it derives the next step from the current members. It only remembers,
 * briefly, which members it was asked to demote (RECONFIG_STEP_DEMOTE). roles.h finds a
 * replacement for them, or demotes them without one if the other voters have a majority.
 *
 * No request may cost the cluster its majority, even with --force: nothing could be committed
 * afterwards, not even that change itself. Pure. */
#ifndef NODE_MEMBERSHIP_RECONFIG_PLAN_H_
#define NODE_MEMBERSHIP_RECONFIG_PLAN_H_

#include "fsm/base/status.h"
#include "node/membership/roles.h"
#include "node/net/peer_frame.h"

/* A spare must have been dead this long before it is evicted from a full cluster. One that is dead
 * for less may only be restarting, and would have to join again. */
#define RECONFIG_DEAD_NS (3600ull * 1000000000ull)

/* An ephemeral member is removed after it has been dead this long. The delay allows for a process
 * that is only paused. */
#define RECONFIG_EPHEMERAL_DEAD_NS (10ull * 1000000000ull)

enum reconfig_step {
    RECONFIG_STEP_NONE,
    /* Transfer leadership to request->id; to the best voter if that is 0 or the leader itself is
     * leaving. */
    RECONFIG_STEP_TRANSFER,
    RECONFIG_STEP_DEMOTE, /* demote the member, so that it no longer votes */
    RECONFIG_STEP_REMOVE, /* remove the member from the Raft configuration */
    /* Notify a leaving node that it is no longer a member, as soon as that is certain. */
    RECONFIG_STEP_NOTIFY,
};

struct reconfig_verdict {
    /* OK: accepted. INVALID: the request is not allowed for this member. HINDERED: it cannot be
     * done now. */
    enum status status;
    enum reconfig_state state; /* how far the request has got; valid if `status` is OK */
    enum reconfig_step step;
    /* A sentence for the user. If `status` is INVALID, it is the rule that the named member
     * breaks. */
    char text[RECONFIG_TEXT_LEN];
};

/* Decides whether a reconfiguration request is allowed, and what its next step is. The leader of
 * `term` calls it with its own view of the members. */
void reconfig_validate(const struct reconfig_request *request, const struct roles_view *view,
                       uint64_t term, struct reconfig_verdict *out_verdict);

/* Returns the member to remove so that a full cluster has room for `joiner_id`, or 0 if none
 * qualifies. In order of preference: a dead ephemeral member; a spare that has been dead for
 * RECONFIG_DEAD_NS; a live ephemeral member, unless the joining node is ephemeral too. Within each
 * kind it picks the one that has been dead longest. */
uint64_t reconfig_member_to_evict(const struct roles_view *view, uint64_t joiner_id);

/* Returns an ephemeral member that has been dead for RECONFIG_EPHEMERAL_DEAD_NS, or 0 if there is
 * none. The leader removes it even if the cluster is not full. */
uint64_t reconfig_dead_ephemeral(const struct roles_view *view);

#endif
