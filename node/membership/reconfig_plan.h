/* What people ask to be done to members, as the leader judges it: an enum reconfig_state and a
 * sentence that says what is done or would be, or names what stands against it.
 *
 *     transfer   another voter leads
 *     remove     a member that is gone is taken out for good
 *     replace    a standby votes in the place of a voter that is gone, without further waiting
 *     leave      a member gives up its vote and goes; it asks for itself
 *
 * An order is asked again until it is done, so that it survives the leader it was first given to.
 * The leader keeps no list of them: each time it takes the next step from where things are. What
 * it remembers for a moment is whom it was last asked to let go (RECONFIG_STEP_RELIEVE); roles.h
 * finds them a replacement, or sends them without one where the others have a majority.
 *
 * No order costs the cluster its majority, whatever force is used: nothing could be decided after
 * it, not even the order itself. Pure. */
#ifndef NODE_MEMBERSHIP_RECONFIG_PLAN_H_
#define NODE_MEMBERSHIP_RECONFIG_PLAN_H_

#include "fsm/base/status.h"
#include "node/membership/roles.h"
#include "node/net/peer_frame.h"

/* Whoever is dead for less may only be starting again, and would have to join anew. */
#define RECONFIG_DEAD_NS (3600ull * 1000000000ull)

/* An ephemeral node that is dead for so long loses its seat. It may only be paused. */
#define RECONFIG_EPHEMERAL_DEAD_NS (10ull * 1000000000ull)

enum reconfig_step {
    RECONFIG_STEP_NONE,
    RECONFIG_STEP_TRANSFER, /* to order->id; of a leader that leaves: to anybody */
    RECONFIG_STEP_RELIEVE,  /* the member is to lose its vote */
    RECONFIG_STEP_TAKE_OUT, /* of the configuration */
    RECONFIG_STEP_NOTIFY, /* a node that leaves that it is no member, as soon as that is certain */
};

struct reconfig_verdict {
    enum status status;        /* INVALID: about this member it can't be asked; HINDERED: not now */
    enum reconfig_state state; /* where status is OK */
    enum reconfig_step step;
    /* A sentence; where status is INVALID the rule that the member breaks. */
    char text[RECONFIG_TEXT_LEN];
};

/* By the leader of `term`, whose view of the members it is. */
void reconfig_validate(const struct reconfig_request *request, const struct roles_view *view,
                       uint64_t term, struct reconfig_verdict *out_verdict);

/* Whom to remove so that a full cluster has room for a newcomer: a dead ephemeral member; or a
 * spare that has been dead for RECONFIG_DEAD_NS; or, unless the newcomer is one itself, an
 * ephemeral member that lives. Of each kind the one that has been dead longest. 0: there is none.
 */
uint64_t reconfig_member_to_evict(const struct roles_view *view, uint64_t joiner_id);

/* An ephemeral member that loses its seat now, however many are free; 0: none. */
uint64_t reconfig_dead_ephemeral(const struct roles_view *view);

#endif
