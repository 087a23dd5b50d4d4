/* Whether a member may change now: both sides of each rule. */
#include "raft/replica/change_rules.h"
#include "tests/unit.h"

#define VOTER   ROLE_VOTER
#define STANDBY ROLE_STANDBY
#define SPARE   ROLE_SPARE
#define NONE    ROLE_NONE

/* The leader is member 1; its log ends at 1000, the last change is entry 900. */
static struct change_view view_of(const struct replica_member *members, unsigned count)
{
    return (struct change_view){
        .self_id = 1,
        .members = members,
        .count = count,
        .last_index = 1000,
        .change_index = 900,
        .serving = true,
    };
}

UNIT(test_change_rules__only_on_quiet_ground)
{
    const struct replica_member members[] = {{1, VOTER, 1000, true}, {2, SPARE, 0, true}};
    struct change_view view = view_of(members, 2);
    assert_true(change_rules_may_admit(&view));
    assert_true(change_rules_may_assign(&view, 2, STANDBY));
    view.running = true;
    assert_false(change_rules_may_admit(&view));
    assert_false(change_rules_may_assign(&view, 2, STANDBY));
    view.running = false;
    view.serving = false;
    assert_false(change_rules_may_admit(&view));
    assert_false(change_rules_may_assign(&view, 2, STANDBY));
}

UNIT(test_change_rules__a_new_voter_was_a_standby_and_has_caught_up)
{
    struct replica_member members[] = {{1, VOTER, 1000, true},
                                       {2, STANDBY, 1000 - CHANGE_RULES_LAG_MAX, true},
                                       {3, SPARE, 1000, true}};
    struct change_view view = view_of(members, 3);
    assert_true(change_rules_may_assign(&view, 2, VOTER));
    assert_false(change_rules_may_assign(&view, 3, VOTER));
    members[1].match_index--;
    assert_false(change_rules_may_assign(&view, 2, VOTER));
    members[1].match_index = 1000;
    members[1].link_up = false;
    assert_false(change_rules_may_assign(&view, 2, VOTER));
    members[1].link_up = true;
    view.change_index = 1000; /* it has heard that it is a standby, or it has not */
    assert_true(change_rules_may_assign(&view, 2, VOTER));
    members[1].match_index = 999;
    assert_false(change_rules_may_assign(&view, 2, VOTER));
}

/* The replacement of a dead voter begins after its death, so that it can't know of it. */
UNIT(test_change_rules__a_dead_voter_can_be_replaced)
{
    struct replica_member members[] = {{1, VOTER, 1000, true},
                                       {2, VOTER, 900, true},
                                       {3, VOTER, 850, false},
                                       {4, STANDBY, 1000, true}};
    const struct change_view view = view_of(members, 4);
    assert_true(change_rules_may_assign(&view, 4, VOTER));
    members[1].match_index = 899; /* two of four would know */
    assert_false(change_rules_may_assign(&view, 4, VOTER));
    members[1].match_index = 900;
    members[3].role = VOTER;
    assert_true(change_rules_may_assign(&view, 3, STANDBY));
    assert_true(change_rules_may_assign(&view, 3, NONE));
}

UNIT(test_change_rules__a_majority_of_those_who_remain_is_there)
{
    struct replica_member members[] = {
        {1, VOTER, 1000, true}, {2, VOTER, 1000, true}, {3, VOTER, 1000, false}};
    struct change_view view = view_of(members, 3);
    assert_false(change_rules_may_assign(&view, 2, STANDBY)); /* one of two */
    assert_false(change_rules_may_assign(&view, 2, NONE));
    assert_true(change_rules_may_assign(&view, 3, STANDBY));
    assert_true(change_rules_may_assign(&view, 3, NONE));
    members[1].match_index = 899; /* it would be one of two that knows */
    assert_false(change_rules_may_assign(&view, 3, NONE));
}

UNIT(test_change_rules__who_becomes_a_spare_knows_why)
{
    struct replica_member members[] = {{1, VOTER, 1000, true}, {2, STANDBY, 899, true}};
    const struct change_view view = view_of(members, 2);
    assert_false(change_rules_may_assign(&view, 2, SPARE));
    assert_true(change_rules_may_assign(&view, 2, NONE)); /* it will be told by others */
    members[1].match_index = 900;
    assert_true(change_rules_may_assign(&view, 2, SPARE));
    members[1].match_index = 899;
    members[1].link_up = false;
    assert_true(change_rules_may_assign(&view, 2, SPARE));
    members[1].role = VOTER;
    assert_false(change_rules_may_assign(&view, 2, SPARE));
}
