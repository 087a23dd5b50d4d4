/* The rules of change_rules.h, checked in one pass over the members. A member whose link is down
 * counts as absent. */
#include "raft/replica/change_rules.h"

#include "fsm/base/check.h"

static bool there(const struct change_view *view, const struct replica_member *member);
static bool knows(const struct change_view *view, const struct replica_member *member);
static bool may_become(const struct change_view *view, const struct replica_member *member,
                       enum role role);

bool change_rules_may_admit(const struct change_view *view)
{
    return view->serving && !view->running;
}

bool change_rules_may_assign(const struct change_view *view, uint64_t id, enum role role)
{
    CHECK(id != view->self_id);
    if (!change_rules_may_admit(view)) {
        return false;
    }
    unsigned voters = 0;
    unsigned up_to_date = 0;
    for (unsigned i = 0; i < view->count; i++) {
        const struct replica_member *member = &view->members[i];
        bool changes = member->id == id;
        if (changes && !may_become(view, member, role)) {
            return false;
        }
        if ((changes ? role : member->role) == ROLE_VOTER) {
            voters++;
            up_to_date += there(view, member) && knows(view, member) ? 1 : 0;
        }
    }
    return up_to_date > voters / 2;
}

static bool there(const struct change_view *view, const struct replica_member *member)
{
    return member->id == view->self_id || member->link_up;
}

static bool knows(const struct change_view *view, const struct replica_member *member)
{
    return member->id == view->self_id || member->match_index >= view->change_index;
}

static bool may_become(const struct change_view *view, const struct replica_member *member,
                       enum role role)
{
    if (role == ROLE_SPARE) {
        return member->role == ROLE_STANDBY && (!there(view, member) || knows(view, member));
    }
    if (role == ROLE_VOTER) {
        return member->role == ROLE_STANDBY && there(view, member) && knows(view, member) &&
               member->match_index + CHANGE_RULES_LAG_MAX >= view->last_index;
    }
    return true;
}
