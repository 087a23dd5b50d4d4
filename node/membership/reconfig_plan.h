/* What people ask to be done to members, as the leader judges it: an enum order_state and a
 * sentence that says what is done or would be, or names what stands against it.
 *
 *     transfer   another voter leads
 *     remove     a member that is gone is taken out for good
 *     replace    a standby votes in the place of a voter that is gone, without further waiting
 *     leave      a member gives up its vote and goes; it asks for itself
 *
 * An order is asked again until it is done, so that it survives the leader it was first given to.
 * The leader keeps no list of them: each time it takes the next step from where things are. What
 * it remembers for a moment is whom it was last asked to let go (ORDER_STEP_RELIEVE); roles.h finds
 * them a replacement, or sends them without one where the others have a majority.
 *
 * No order costs the cluster its majority, whatever force is used: nothing could be decided after
 * it, not even the order itself. Pure. */
#ifndef NODE_MEMBERSHIP_RECONFIG_PLAN_H_
#define NODE_MEMBERSHIP_RECONFIG_PLAN_H_

#include "fsm/base/status.h"
#include "node/membership/roles.h"
#include "node/net/peer_frame.h"

/* Whoever is dead for less may only be starting again, and would have to join anew. */
#define ORDER_DEAD_NS (3600ull * 1000000000ull)

/* An ephemeral node that is dead for so long loses its seat. It may only be paused. */
#define ORDER_EPHEMERAL_DEAD_NS (10ull * 1000000000ull)

enum order_step {
    ORDER_STEP_NONE,
    ORDER_STEP_TRANSFER, /* to order->id; of a leader that leaves: to anybody */
    ORDER_STEP_RELIEVE,  /* the member is to lose its vote */
    ORDER_STEP_TAKE_OUT, /* of the configuration */
    ORDER_STEP_TELL,     /* a node that leaves that it is no member, as soon as that is certain */
};

struct order_verdict {
    enum status status;     /* INVALID: about this member it can't be asked; HINDERED: not now */
    enum order_state state; /* where status is OK */
    enum order_step step;
    /* A sentence; where status is INVALID the rule that the member breaks. */
    char text[ORDER_TEXT_LEN];
};

/* By the leader of `term`, whose view of the members it is. */
void order_judge(const struct order *order, const struct roles_view *view, uint64_t term,
                 struct order_verdict *out_verdict);

/* Whom to remove so that a full cluster has room for a newcomer: a dead ephemeral member; or a
 * spare that has been dead for ORDER_DEAD_NS; or, unless the newcomer is one itself, an ephemeral
 * member that lives. Of each kind the one that has been dead longest. 0: there is none. */
uint64_t order_room(const struct roles_view *view, uint64_t newcomer_id);

/* An ephemeral member that loses its seat now, however many are free; 0: none. */
uint64_t order_dead_ephemeral(const struct roles_view *view);

#endif
