/* Who should vote, who should stand by, and who is spare.
 *
 *     spare      a member and no more: it asks others
 *     standby    has the log, and can become a voter at once
 *     voter      counts for a majority
 *
 * The leader asks again after each change; the answer is one step, or that all is well. Whether
 * that step may be taken at this moment (quiet ground, who knows of the last change) is for raft/
 * to say.
 *
 *   - As many voters as the cluster was designed for, or the next smaller odd number that can be
 *     had. An even number is no better than the odd one below it, and lasts only from one step to
 *     the next.
 *   - A member that only the leader and a few others reach is no better than one that is gone: it
 *     could follow no other leader.
 *   - A voter that is gone is kept until somebody can take its place: to take it away alone would
 *     leave the others with a smaller majority, and the last of them with all of it.
 *   - Promote, then demote. While somebody is replaced there is one voter more, never one less.
 *   - Nobody is promoted while too few voters write: a majority has to confirm that, too.
 *   - Nobody gets a vote whom the leader can't reach by itself: it would be lost with its link. Who
 *     has one keeps it. It stands by only where too few others can.
 *   - Voters are spread over zones: what fails together should not be a majority. Whoever would
 *     come for that alone has been well for a while: one that crashes all the time came and went.
 *   - Votes belong to the members that --bootstrap-expect lists, whatever their zones. Another
 *     member may take over for one that is gone, and gives the vote back when it returns.
 *   - A member that may not vote, because it was told so or wants to leave, is replaced like one
 *     that is gone; where nobody can take its place it goes all the same while the others have a
 *     majority. A leader sees to it that there is another voter, and hands over to it.
 *
 * Pure. */
#ifndef NODE_MEMBERSHIP_ROLES_H_
#define NODE_MEMBERSHIP_ROLES_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/role.h"

#define ROLES_REPLACE_AFTER_NS (60ull * 1000000000ull) /* by default */

/* How long an even number of voters may last while somebody is about to make it odd. */
#define ROLES_PAIR_NS 2000000000ull

/* After that did not come, before the next try. */
#define ROLES_PAUSE_NS 1000000000ull

/* Who was asked to vote for so long and has not come to it is passed over for a while: its disk may
 * be full, or slow. */
#define ROLES_ASKED_NS   2000000000ull
#define ROLES_PASSED_NS  10000000000ull
#define ROLES_PASSED_MAX 4u

struct roles_member {
    uint64_t id;
    enum role role;
    uint32_t zone;         /* equal ones can fail together; 0: not known, alone */
    bool may_vote;         /* false: started so, or leaving */
    bool listed;           /* the list of --bootstrap-expect names it */
    bool there;            /* the leader reaches it */
    bool isolated;         /* most others don't */
    bool one_way;          /* there, but not found by the leader where it says it is */
    bool caught_up;        /* its log is close to the leader's, and does not stand still */
    bool shaky;            /* well, but not for long yet */
    uint64_t dead_ns;      /* for how long it has been dead, as far as is known; 0: it is not */
    uint64_t ill_since_ns; /* as if it had been at one go what it was of late; now: it was not */
};

/* As a voter it counts for a majority now: whatever is written gets to its disk. */
bool roles_keeps_up(const struct roles_member *member);

/* It keeps up, and could lead or go on without this leader. */
bool roles_well(const struct roles_member *member);

struct roles_view {
    uint64_t self_id; /* the leader; always there */
    bool isolated;    /* most others don't reach it either; only roles_transfer_target() asks */
    const struct roles_member *members;
    unsigned count;
    unsigned voters_wanted; /* 1, 3 or 5 */
    unsigned standbys_wanted;
    uint64_t replace_after_ns;
    uint64_t now_ns;
};

/* Whether that member has no vote and may soon be able to: roles_next() waits for it. */
bool roles_may_come(const struct roles_view *view, const struct roles_member *member);

struct roles_step {
    uint64_t id; /* 0: nothing to do now */
    enum role role;
};

/* What one leader remembers between two steps; zero at the beginning of its term. */
struct roles {
    uint64_t even_since_ns; /* 0: the number of voters is odd */
    uint64_t pause_until_ns;
    uint64_t asked_id; /* who was to vote by the last step; 0: nobody */
    uint64_t asked_since_ns;
    struct roles_passed {
        uint64_t id;
        uint64_t until_ns;
    } passed[ROLES_PASSED_MAX]; /* the last ones */
    unsigned passed_next;
};

struct roles_step roles_next(struct roles *roles, const struct roles_view *view);

/* Whether that member could take leadership over now. */
bool roles_may_inherit(const struct roles_view *view, const struct roles_member *member);

/* True if the leader is the last voter that is not listed, and a listed member is ready to take its
 * vote. The leader has to hand over first, since it cannot demote itself. */
bool roles_leader_makes_way(const struct roles_view *view);

/* Who is to lead in the place of a leader that may not vote, that most members can't ask, or that
 * makes way; 0: nobody can, or it may go on. Another one at each attempt: a voter with a full disk
 * may pass for well, and never takes over. */
uint64_t roles_transfer_target(const struct roles_view *view, uint32_t attempt);

/* When to ask again though nothing happens, later than now; UINT64_MAX: never. */
uint64_t roles_timer_ns(const struct roles *roles, const struct roles_view *view);

#endif
