/* Roles, written as people draw them. A member is its number and
 *
 *     V voter   S standby   s standby whose log is behind   o spare
 *     - gone for long   ~ gone a moment ago   ! behind for long   x may not vote   @N in zone N
 *     / isolated for long   L listed by --bootstrap-expect   T stopping
 *     ? well since a moment ago, and ill for long before
 *     D slow disk   U unfit   Q quarantined
 *     #N has its vote since index N   =N has lent it at index N
 *     < there, but not found by the leader, since a moment ago   << for long
 *
 * and the first one leads. What is expected is the next step: "4V" makes 4 a voter, "" nothing. */
#include "node/membership/roles.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "fsm/codec/types.h"
#include "tests/unit.h"

#define SECOND_NS   1000000000ull
#define NOW_NS      (1000 * SECOND_NS)
#define MEMBERS_MAX 12u

static struct roles_member parse_member(const char **text)
{
    char *end = nullptr;
    struct roles_member member = {
        .id = strtoull(*text, &end, 10), .may_vote = true, .reachable = true};
    member.role = *end == 'V' ? ROLE_VOTER : *end == 'o' ? ROLE_SPARE : ROLE_STANDBY;
    member.caught_up = *end != 's';
    member.unhealthy_since_ns = NOW_NS - SECOND_NS;
    for (end++; *end != ' ' && *end != '\0'; end++) {
        if (*end == '-' || *end == '~' || *end == '!') {
            member.reachable = *end == '!';
            member.caught_up = false;
            member.unhealthy_since_ns = *end == '~' ? NOW_NS - SECOND_NS : NOW_NS - 61 * SECOND_NS;
        } else if (*end == '?') {
            member.recently_recovered = true;
            member.unhealthy_since_ns = NOW_NS - 61 * SECOND_NS;
        } else if (*end == '/') {
            member.isolated = true;
            member.unhealthy_since_ns = NOW_NS - 61 * SECOND_NS;
        } else if (*end == '<') {
            member.unhealthy_since_ns = NOW_NS - (member.one_way ? 61 : 1) * SECOND_NS;
            member.one_way = true;
        } else if (*end == 'L') {
            member.listed = true;
        } else if (*end == 'T') {
            member.stopping = true;
        } else if (*end == 'D') {
            member.disk_slow = true;
        } else if (*end == 'U' || *end == 'Q') {
            member.unfit = true;
            member.quarantined = *end == 'Q';
        } else if (*end == '#' || *end == '=') {
            uint64_t *index = *end == '#' ? &member.voter_since : &member.lent_at;
            *index = strtoull(end + 1, &end, 10);
            end--;
        } else if (*end == 'x') {
            member.may_vote = false;
        } else {
            assert_int_equal(*end, '@');
            member.zone = (uint32_t)strtoul(end + 1, &end, 10);
            end--;
        }
    }
    *text = *end == ' ' ? end + 1 : end;
    return member;
}

static struct roles_view parse(const char *text, struct roles_member members[MEMBERS_MAX])
{
    struct roles_view view = {
        .members = members,
        .voters_wanted = 3,
        .standbys_wanted = 2,
        .replace_after_ns = REPLACE_AFTER_MS_DEFAULT * NS_PER_MS,
        .now_ns = NOW_NS,
    };
    while (*text != '\0') {
        assert_true(view.count < MEMBERS_MAX);
        members[view.count++] = parse_member(&text);
    }
    view.self_id = members[0].id;
    return view;
}

static void expect_step(struct roles *roles, const struct roles_view *view, const char *picture,
                        const char *expected)
{
    struct roles_step step = roles_next(roles, view);
    char found[32] = "";
    if (step.id != 0) {
        (void)snprintf(found, sizeof found, "%llu%c", (unsigned long long)step.id,
                       "-oSV"[step.role]);
    }
    if (strcmp(found, expected) != 0) {
        fail_msg("%s: \"%s\", expected \"%s\"", picture, found, expected);
    }
}

static void expect(unsigned voters_wanted, const char *picture, const char *expected)
{
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse(picture, members);
    struct roles roles = {0};
    view.voters_wanted = voters_wanted;
    expect_step(&roles, &view, picture, expected);
}

static void expect_transfer(unsigned voters_wanted, const char *picture, uint64_t target_id)
{
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse(picture, members);
    view.voters_wanted = voters_wanted;
    assert_int_equal(roles_transfer_target(&view, 0), target_id);
}

static struct roles_outlook outlook_of(const char *picture)
{
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse(picture, members);
    return roles_outlook(&view);
}

UNIT(test_roles__a_lent_vote_returns)
{
    expect(3, "1V#1 2V#2 4V#51 5S 9S#3=50", "9V");
    expect(3, "1V#1 2V#2 4V#51 5S 9V#3=50", "4S");
    expect(3, "1V#1 2V#2 4V#51 5S 9S#3=50?", "");
    expect(3, "1V#1 2V#2 4V#51 5S 9S#3", "");       /* it had crashed */
    expect(3, "1V#1 2V#2~ 4V#51 5S 9S#3=50", "");   /* not while another voter is missed */
    expect(3, "1V#1 2V#2 4V#51~ 5S 9S#3=50", "9V"); /* but at once if the borrower is */
    expect(3, "1V#1 2V#2 4V#51 5S 6S 7o 9o#3=50", "9S");
    expect(3, "1V#1 2V#2 4V#51 5S 6S 9S#3=50?", "6o");
}

UNIT(test_roles__a_lent_vote_returns_although_voters_are_lacking)
{
    expect(3, "4V#51 9S#3=50", "9V");
    expect(3, "4V#51 9S#3=50 5ox", "9V");
    expect_transfer(3, "4V#51 9V#3=50", 9);
    expect(3, "9V#3=50 4V#51", "4S");
    expect(5, "1V#1 2V#2 4V#51 9S#3=50", "9V");
    expect_transfer(5, "4V#51 1V#1 2V#2 9S#3=50", 1);
    expect_transfer(3, "4V#51 9V#3=50 5S", 0); /* the cluster grows, so both keep their votes */
}

UNIT(test_roles__a_listed_member_gets_its_vote_although_voters_are_lacking)
{
    expect(5, "1VL 2VL 4V 3SL", "3V");
    expect(5, "1VL 2VL 4V 3VL", "4S");
    expect_transfer(5, "4V 1VL 2VL 3SL", 1);
}

UNIT(test_roles__a_borrower_has_no_claim_against_an_earlier_voter)
{
    expect(3, "1V#1 2V#2 5V#61 4S#51=60 9S#3=50", "9V");
    expect(3, "1V#1 2V#2 9V#3 4S#51=60 5S", "");
    expect(3, "1V#1 2V#2 5V#61 4S#51=60 9S#3=50~", "4V");
    expect(3, "1V#1 8V#2 4V#41 5S 9S#3=50", "9V"); /* 8 has taken the vote that 9 had lent */
}

UNIT(test_roles__lists_zones_and_no_vote_go_before_a_lender)
{
    expect(3, "1V#1 2V#2 4V#51L 5S 9S#1=50", "");
    expect(3, "1V#1@1 2V#2@2 4V#51@3 5S@1 9S#1=50@2", "");
    expect(3, "1V#1@1 2V#2@2 4V#51@2 5S@1 9S#3=50@2", "9V");
    expect(3, "1V#1@1 2V#2@2 4V#51@3 5S@1 9S#3=50@3", "9V");
    expect(3, "1V#1 2V#2 4V#51 5S 9S#3=50x", "9o");
    expect(3, "1V#1 2V#2 4V#51 5SL 9S#3=50", "5V");
}

UNIT(test_roles__no_vote_is_taken_from_or_because_of_an_older_release)
{
    expect(3, "1V#1 2V#2 4V 5S 9S#1=50", "");
    expect(3, "1V#1 2V 4V#51 5S 9S#3=50", "9V");
    expect(3, "1V#1 2V#2 3V#3T 4S 5S#999", "5V");
}

UNIT(test_roles__a_leader_that_has_borrowed_hands_over_first)
{
    expect(3, "4V#51 1V#1 2V#2 5S 9S#3=50", "");
    expect_transfer(3, "4V#51 1V#1 2V#2 5S 9S#3=50", 1);
    expect_transfer(3, "4V#51 1V#1 2V#2 5S 9S#3=50?", 0);
    expect(3, "4V#51 1V#1 2V#2 5S 9V#3=50", "");
    expect_transfer(3, "4V#51 1V#1 2V#2 5S 9V#3=50", 1);
    expect(3, "4V#51 1V#1 2V#2=70T 5S 9V#3=50", "2S");
    expect(1, "4V#51 9S#3=50", "9V");
    expect_transfer(1, "4V#51 9V#3=50", 9);
    expect_transfer(3, "4V#51 1V#1 2V#2 3V#3 5V#4", 0); /* the cluster only shrinks */
}

UNIT(test_roles__two_borrowers_do_not_pass_leadership_back_and_forth)
{
    expect(3, "3V#54 5V#60 6V#40 1S#2=56 2S#12=50", "1V");
    expect_transfer(3, "3V#54 5V#60 6V#40 1S#2=56 2S#12=50", 0);
    expect(3, "5V#60 3V#54 6V#40 1S#2=56 2S#12=50", "");
    expect_transfer(3, "5V#60 3V#54 6V#40 1S#2=56 2S#12=50", 3);
}

UNIT(test_roles__the_borrower_gives_the_vote_back_and_not_a_later_voter)
{
    expect(3, "1V#1 4V#51 5V#70 9S#3=50", "9V");
    expect(3, "1V#1 4V#51 5V#70 9V#3=50", "4S");
    expect_transfer(3, "5V#70 1V#1 4V#51 9S#3=50", 0);
}

UNIT(test_roles__a_slow_disk_gets_a_vote_or_leadership_only_for_lack_of_another)
{
    expect(1, "4V#51 9S#3=50D", "");
    expect(1, "4V#51D 9S#3=50D", "9V");
    expect(1, "4V#51 9V#3=50D", "9S");
    expect_transfer(3, "4V#51 1V#1D 2V#2 5S 9S#3=50", 2);
    expect_transfer(3, "4V#51 1V#1D 2V#2D 5S 9S#3=50", 1);
}

UNIT(test_roles__a_lender_that_has_not_taken_over_is_passed_over)
{
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("4V#51 9V#3=50", members);
    struct roles roles = {0};
    view.voters_wanted = 1;
    expect_step(&roles, &view, "the leader tries to hand over", "");
    view.now_ns += ROLES_PAIR_NS;
    expect_step(&roles, &view, "in vain", "9S");
    members[1].role = ROLE_STANDBY;
    members[0].unhealthy_since_ns = members[1].unhealthy_since_ns = view.now_ns + 59 * SECOND_NS;
    view.now_ns += ROLES_LENDER_PASSED_NS - 1;
    expect_step(&roles, &view, "a moment too early", "");
    view.now_ns++;
    expect_step(&roles, &view, "the next try", "9V");
}

UNIT(test_roles__an_unfit_member_gets_neither_vote_nor_log)
{
    expect(3, "1V 2V 3VT 4SU 5SU", "");
    expect(3, "1V 2V 3V- 4SU 5S", "5V");
    expect(3, "1V 2V 3V 4SU 5S 6oU 7o", "7S");
    expect(3, "1V#1 2V#2 4V#51 5S 9S#3=50U", "");
}

UNIT(test_roles__a_quarantined_voter_is_replaced)
{
    expect(3, "1V 2VQ 3V 4S", "4V");
    expect(3, "1V 2VQ 3V 4V", "2S");
    expect(3, "1VL 2VLQ 3VL 4S", "4V");
    expect(3, "1VL 2SLQ 3VL 4V", "");
    expect(3, "1V 2VQ 3V", "");
    expect(3, "1V 2VQ 3V- 4V", "3S");
    expect(3, "1V 2VU 3V 4S", "");
    expect(3, "1VL 2VLQT 3VL 4S", "");
}

UNIT(test_roles__a_spare_gets_the_log_while_no_standby_is_reachable)
{
    expect(3, "1V 2V 3V 4S~ 5S~ 6o", "6S");
    expect(3, "1V 2V 3V 4S~ 5S~ 6s", "5o");
    expect(3, "1V 2V 3V 4S~ 5S 6o", "");
    assert_true(outlook_of("1V 2V 3V 4S~ 5S~").lacks_standby);
    assert_true(outlook_of("1V 2V 3V 4S").lacks_standby);
    assert_false(outlook_of("1V 2V 3V 4S~ 5S").lacks_standby);
}

UNIT(test_roles__votes_have_settled_only_when_none_is_due_to_move)
{
    assert_false(outlook_of("1V#1 2V#2 4V#51 5S 9S#3=50~").votes_move);
    assert_true(outlook_of("1V#1 2V#2 4V#51 5S 9s#3=50<").votes_move);
    assert_true(outlook_of("1V#1 2V#2 4V#51 5S 9o#3=50").votes_move);
    assert_false(outlook_of("1V#1 2V#2 4V#51L 5S 9S#3=50").votes_move);
    assert_true(outlook_of("1VL 2VL 3V 4SL?").votes_move);
    assert_true(outlook_of("3V 1VL 2VL 4SL?").votes_move);
    assert_true(outlook_of("1V@1 2V@1 3V@2 4S@3?").votes_move);
    assert_true(outlook_of("1V 2V 3VT").votes_move);
    assert_true(outlook_of("1V 2V 3V 4V").votes_move);
    assert_false(outlook_of("1V 2V 3V 4S 5ST").votes_move);
}

UNIT(test_roles__votes_return_to_listed_members)
{
    expect(3, "1VL 2V 3V 4SL 5SL", "4V");
    expect(3, "1VL 2V 3VL 4VL 5S", "2S");
    expect(3, "1VL 2V 3VL 4S 5SL", "5V");
    expect(3, "1VL 2V 3VL 4S 5SL?", "");
    expect(3, "1VL 2V 3VL~ 4S 5SL", ""); /* not while a voter is missed */
    expect(3, "1VL 2V 3VL 4S 5S 6o 7oL", "7S");
    expect(3, "1VL 2V 3VL 4S 5S 7SL?", "5o");
    expect(3, "1VL 2VL 3VL- 4S 5S", "4V");      /* others still take over */
    expect(3, "1VL@1 2VL@1 3VL@2 4S@3 5S", ""); /* but not for the sake of zones */
    expect(1, "1V 2SL", "2V");
    expect(1, "1VL 2S", "");

    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1VL 2V 3VL 4o 5oL", members);
    view.standbys_wanted = 0;
    expect_step(&(struct roles){0}, &view, "without standbys", "5S");
    view = parse("1VL 2VL 3VL 4S", members);
    view.standbys_wanted = 0;
    expect_step(&(struct roles){0}, &view, "afterwards", "4o");
}

UNIT(test_roles__a_stopping_voter_is_replaced_at_once)
{
    expect(3, "1V 2VT 3V 4S", "4V");
    expect(3, "1V 2VT 3V 4V", "2S");
    expect(3, "1V 2VT 3V 4ST 5S", "5V");
    expect(3, "1V 2VT 3V 4ST 5S~ 6oT 7o", "7S");
    expect(3, "1V 2VT 3V", "");
    expect(3, "1V 2VT 3V 4ST", "");
    expect(3, "1VL 2VLT 3VL 4S", "");

    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1V 2VT 3V 4S", members);
    expect_step(&(struct roles){.pause_until_ns = NOW_NS + 1}, &view, "after a demotion", "4V");
}

UNIT(test_roles__a_stopping_leader_makes_itself_a_successor)
{
    expect(1, "1VT 2S", "2V");
    expect(1, "1VT 2V", "");
    expect(3, "1VT 2VT 3VT 4V", "3S");

    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1VT 2VT 3V 4o", members);
    assert_false(roles_may_lead(&view, &members[1]));
    assert_true(roles_may_lead(&view, &members[2]));
    view = parse("1VT 2o", members);
    view.voters_wanted = 1;
    view.standbys_wanted = 0;
    expect_step(&(struct roles){0}, &view, "without standbys", "2S");
}

UNIT(test_roles__a_leader_that_is_not_listed_goes_last)
{
    static const struct {
        const char *picture;
        unsigned voters_wanted;
        uint64_t heir_id;
    } cases[] = {
        {"1V 2VL 3VL 4SL", 3, 2},    {"1V 2VL 3VL 4SL?", 3, 0}, {"1V 2VL 3VL 4S", 3, 0},
        {"1V 2VL 3V 4SL", 3, 0},     {"1V 2VL 3VL~ 4SL", 3, 0}, {"1VL 2VL 3VL 4SL", 3, 0},
        {"1V 2VL 3VL 4SL 5S", 5, 0}, {"1V 2VL", 1, 2},          {"1V 2V 3V 4S", 3, 0},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct roles_member members[MEMBERS_MAX];
        struct roles_view view = parse(cases[i].picture, members);
        view.voters_wanted = cases[i].voters_wanted;
        assert_int_equal(roles_transfer_target(&view, 0), cases[i].heir_id);
    }
}

UNIT(test_roles__a_cluster_grows_by_pairs)
{
    expect(3, "1V", "");
    expect(3, "1V 2o", "2S");
    expect(3, "1V 2S", "");
    expect(3, "1V 2S 3o", "3S");
    expect(3, "1V 2S 3s", "");
    expect(3, "1V 2S 3S", "2V");
    expect(3, "1V 2V 3S", "3V");
    expect(3, "1V 2V 3V", "");
    expect(3, "1V 2V 3V 4o", "4S");
    expect(3, "1V 2V 3V 4S 5S 6o", "");
    expect(5, "1V 2V 3V 4S 5S 6o", "4V");
    expect(5, "1V 2V 3V 4V 5S 6o", "5V");
    expect(1, "1V 2S 3S 4o", "");
}

UNIT(test_roles__the_second_of_a_pair_has_two_seconds)
{
    struct roles_member members[MEMBERS_MAX];
    const char *picture = "1V 2V 3s";
    struct roles_view view = parse(picture, members);
    struct roles roles = {0};
    expect_step(&roles, &view, picture, "");
    assert_int_equal(roles_timer_ns(&roles, &view), NOW_NS + ROLES_PAIR_NS);
    view.now_ns += ROLES_PAIR_NS - 1;
    expect_step(&roles, &view, picture, "");
    view.now_ns++;
    expect_step(&roles, &view, picture, "2S");
    members[1].role = ROLE_STANDBY;
    members[2].caught_up = true;
    expect_step(&roles, &view, "right behind that", "");
    assert_int_equal(roles_timer_ns(&roles, &view), view.now_ns + ROLES_PAUSE_NS);
    view.now_ns += ROLES_PAUSE_NS;
    expect_step(&roles, &view, "after a pause", "2V");
    expect(3, "1V 2V 3S-", "2S");
    expect(3, "1V 2V", "2S");
}

UNIT(test_roles__a_voter_that_is_gone_is_replaced_after_a_while)
{
    expect(3, "1V 2V 3V~ 4S 5S", "");
    expect(3, "1V 2V 3V- 4S 5S", "4V");
    expect(3, "1V 2V 3V- 4V 5S", "3S");
    expect(3, "1V 2V 3S- 4V 5S", "3o");
    expect(3, "1V 2V 3o- 4V 5S 6o", "6S");
    expect(5, "1V 2V 3V- 4S", "4V");
    expect(5, "1V 2V 3V- 4V", "3S");
    expect(3, "1V 2V 3V- 4s", "");
    expect(3, "1V 2V 3V! 4S", "4V");         /* who can't follow is of no use either */
    expect(3, "1V 2V 3V- 4s! 5s! 6o", "6S"); /* nobody waits for ever */
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1V 2V 3V~ 4S", members);
    struct roles roles = {0};
    assert_int_equal(roles_timer_ns(&roles, &view), NOW_NS + 59 * SECOND_NS);
}

/* Four voters need three, and its own entry is what they would have to write first. */
UNIT(test_roles__nobody_is_promoted_when_that_could_not_commit)
{
    expect(3, "1V 2V- 3V! 4S", "");
    expect(3, "1V 2V 3V! 4S", "4V");
    expect(3, "1V 2V/ 3V/ 4S", "4V"); /* these write */
    expect(5, "1V 2V 3V! 4V- 5V- 6S", "");
    expect(3, "1V 2V! 3S", "3V");
}

/* It crashes again and again, and is just up when the next step is taken. */
UNIT(test_roles__who_was_ill_lately_goes_first)
{
    expect(3, "1V 2V? 3V 4S", "");
    expect(3, "1V 2V? 3V 4V", "2S");
    expect(3, "1V 2V 3V- 4S?", "4V");
    expect(3, "1V@1 2V@1 3V@2 4S@3", "4V");
    expect(3, "1V@1 2V@1 3V@2 4S?@3", ""); /* it would come and go for ever */
}

/* G3: the leader reaches it, the next one may not. */
UNIT(test_roles__who_is_isolated_is_not_promoted_but_replaced)
{
    expect(3, "1V 2V 3V 4o/", "");
    expect(3, "1V 2V 3V 4o/ 5o", "5S");
    expect(3, "1V 2S 3S/", "");
    expect(3, "1V 2V 3V/", "");
    expect(3, "1V 2V 3V/ 4S", "4V");
    expect(3, "1V 2V 3V/ 4V", "3S");
}

/* There is nobody who could vote at once, but somebody who can learn to. */
UNIT(test_roles__a_spare_replaces_a_voter_where_nobody_stands_by)
{
    static const struct {
        const char *picture;
        const char *step;
    } rows[] = {
        {"1V 2V 3V 4o", ""},    {"1V 2V 3V~ 4o", ""},   {"1V 2V 3V- 4o", "4S"},
        {"1V 2V 3V- 4s", ""},   {"1V 2V 3V- 4S", "4V"}, {"1V 2V 3V- 4V", "3S"},
        {"1V 2V 4V 3S-", "3o"}, {"1V 2V 3V 4S", "4o"},  {"1V 2V 3Vx 4o", "4S"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct roles_member members[MEMBERS_MAX];
        struct roles_view view = parse(rows[i].picture, members);
        struct roles roles = {0};
        view.standbys_wanted = 0;
        expect_step(&roles, &view, rows[i].picture, rows[i].step);
    }
}

UNIT(test_roles__a_slow_cluster_waits_longer_for_a_promotion)
{
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1V 2V 3S", members);
    view.promote_ns = 4 * ROLES_ASKED_NS;
    struct roles roles = {0};
    expect_step(&roles, &view, "at first", "3V");
    assert_int_equal(roles_timer_ns(&roles, &view), NOW_NS + view.promote_ns);
    view.now_ns += view.promote_ns - 1;
    expect_step(&roles, &view, "not yet", "3V");
    view.now_ns++;
    expect_step(&roles, &view, "too late", "2S");
}

/* Its disk is full, or slow: it is there, has all but the last entries, and no promotion of it
 * ends. */
UNIT(test_roles__who_does_not_come_to_vote_is_passed_over)
{
    static const char *const rows[][3] = {
        {"1V 2V 3V- 4S 5S", "4V", "5V"}, {"1V 2V 3S", "3V", "2S"}, /* two are worse than one */
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct roles_member members[MEMBERS_MAX];
        struct roles_view view = parse(rows[i][0], members);
        struct roles roles = {0};
        expect_step(&roles, &view, rows[i][0], rows[i][1]);
        assert_int_equal(roles_timer_ns(&roles, &view), NOW_NS + ROLES_ASKED_NS);
        view.now_ns += ROLES_ASKED_NS - 1;
        expect_step(&roles, &view, "not yet", rows[i][1]);
        view.now_ns++;
        expect_step(&roles, &view, "another one", rows[i][2]);
    }
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1V 2V 3V- 4S", members);
    struct roles roles = {0};
    expect_step(&roles, &view, "nobody else", "4V");
    view.now_ns += ROLES_ASKED_NS;
    expect_step(&roles, &view, "nobody at all", "");
    view.now_ns += ROLES_PASSED_NS - 1;
    expect_step(&roles, &view, "nor now", "");
    view.now_ns++;
    expect_step(&roles, &view, "once more", "4V");
}

/* M7: it has connected to the leader; with a vote and without that link it would be missed. */
UNIT(test_roles__who_is_reached_one_way_gets_no_vote_and_keeps_one_M7)
{
    expect(3, "1V 2V 3V- 4S<", "");
    expect(3, "1V 2V 3V- 4S< 5S", "5V");
    expect(3, "1V 2V 3V- 4S<< 5S<< 6o", "6S"); /* nobody waits for ever */
    expect(3, "1V 2S 3S<", "");
    expect(3, "1V 2V 3Vx 4S<", "");
    expect(3, "1V 2V 3Vx 4S<<", "3o");
    expect(3, "1V 2V 3V<< 4S 5S", "");
    expect(3, "1V 2V<< 3V- 4S", "4V");
    expect(3, "1V 2V<< 3V<< 4V- 5V", "4S");
    /* It gets the log where nobody else can, but not one after the other. */
    expect(3, "1V 2V 3V 4o< 5o", "5S");
    expect(3, "1V 2V 3V 4o<< 5o<<", "4S");
    expect(3, "1V 2V 3V 4S<< 5o<<", "5S");
    expect(3, "1V 2V 3V 4S<< 5S<< 6o<<", "");
    expect(3, "1V 2V 3V 4S<< 5S<< 6o<< 7o", "7S");
    expect(3, "1V 2V 3Vx 4S<< 5S<< 6o<<", "3o");
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1Vx 2V<<", members);
    assert_int_equal(roles_transfer_target(&view, 0), 2);
}

/* M1: nobody is taken away without a replacement, however many are gone. */
UNIT(test_roles__the_gone_keep_their_vote_until_somebody_has_it_M1)
{
    expect(5, "1V 2V 3V 4V 5V-", "");
    expect(5, "1V 2V 3V 4V- 5V-", "");
    expect(5, "1V 2V 3V- 4V- 5V-", "");
    expect(5, "1V 2V- 3V- 4V- 5V-", "");
    expect(3, "1V 2V- 3V-", "");
    expect(3, "1V 2V-", "2S"); /* it came and went while the cluster grew: back to where it was */
}

UNIT(test_roles__who_may_not_vote_is_replaced_or_goes)
{
    expect(3, "1V 2V 3Vx 4S", "4V");
    expect(3, "1V 2V 3Vx 4V", "3o");
    expect(3, "1V 2V 3Vx", "3o");
    expect(3, "1V 2V 3ox", "2S");
    expect(3, "1V 2S 3ox", "");
    expect(3, "1V 2V- 3Vx", "");   /* the majority is more than a wish */
    expect(3, "1V 2V 3Vx 4s", ""); /* somebody comes */
    expect(3, "1V 2V 3Vx 4s!", "3o");
    expect(3, "1V 2V! 3Vx", ""); /* 2 would hold up every commit */
    expect(5, "1V 2V 3V 4V- 5Vx", "5o");
    expect(3, "1V 2Sx 3o", "2o");
}

/* It can't demote itself, and must not be the last who could have led. */
UNIT(test_roles__a_leader_that_leaves_has_a_successor)
{
    expect(3, "1Vx 2S", "2V");
    expect(3, "1Vx 2V", "");
    expect(3, "2V 1Vx", "1o"); /* after the hand-over */
    expect(3, "1Vx 2V 3Vx", "3o");
    expect(3, "1Vx 2V 3V 4S", "4V");
    expect(3, "1Vx 2V 3V 4V", "");
    expect(3, "2V 1Vx 3V 4V", "1o");
}

UNIT(test_roles__a_leader_that_may_not_vote_has_an_heir)
{
    static const struct {
        const char *picture;
        uint64_t heir_id;
    } rows[] = {
        {"1V 2V 3V", 0},   {"1Vx 2V 3V-", 2}, {"1Vx 2V~ 3V!", 0},
        {"1Vx 2Vx 3V", 3}, {"1Vx 2S 3S", 0},  {"1Vx", 0},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct roles_member members[MEMBERS_MAX];
        struct roles_view view = parse(rows[i].picture, members);
        assert_int_equal(roles_transfer_target(&view, 0), rows[i].heir_id);
    }
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view = parse("1Vx 2V 3Vx 4V", members);
    for (uint32_t attempt = 0; attempt < 4; attempt++) {
        assert_int_equal(roles_transfer_target(&view, attempt), attempt % 2 == 0 ? 2 : 4);
    }
}

/* G3: only a few are served while it leads. Two that are isolated don't take turns. */
UNIT(test_roles__a_leader_that_is_isolated_has_an_heir_that_is_not)
{
    static const struct {
        const char *picture;
        uint64_t heir_id;
    } rows[] = {
        {"1V 2V 3V", 2}, {"1V 2V/ 3V", 3}, {"1V 2V/ 3V/", 0}, {"1V 2V! 3V-", 0}, {"1V 2S 3o", 0},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct roles_member members[MEMBERS_MAX];
        struct roles_view view = parse(rows[i].picture, members);
        assert_int_equal(roles_transfer_target(&view, 0), 0);
        view.isolated = true;
        assert_int_equal(roles_transfer_target(&view, 0), rows[i].heir_id);
    }
}

UNIT(test_roles__a_smaller_design_takes_away_who_is_missed_least)
{
    expect(3, "1V 2V 3V~ 4V 5V", "3S");
    expect(3, "1V 2V 3S~ 4V 5V", "5S");
    expect(1, "1V 2V 3V", "3S");
    expect(1, "1V 2V 3S", "2S");
    expect(3, "1V 2V 3V 4S 5S 6S 7S", "7o");
}

UNIT(test_roles__voters_are_spread_over_zones)
{
    expect(3, "1V@1 2S@1 3S@1 4S@2", "4V");
    expect(3, "1V@1 4V@2 2S@1 3S@3", "3V");
    expect(3, "1V@1 2V@1 3V@2 4S@2 5S@1", "");
    expect(3, "1V@1 2V@1 3V@2 4S@3", "4V");
    expect(3, "1V@1 2V@1 3V@2 4V@3", "2S");
    expect(3, "1V@1 2S@1 3V@2 4V@3", "");
    expect(3, "1V@1 2V@1 3V@2~ 4S@3", ""); /* not while somebody is missing */
    expect(5, "1V@1 2V@1 3V@1 4V@2 5V@2 6S@3", "6V");
    expect(5, "1V@1 2V@1 3V@1 4S@2", "4V");                /* also below the design */
    expect(3, "1V@1 2V@1 3V@1 4S@1 5S@1 6o@2 7o@3", "6S"); /* through the standbys */
    expect(3, "1V@1 2V@1 3V@1 4S@1 5S@1 6s@2 7o@3", "5o");
    expect(3, "1V@1 2V@1 3V@1 4S@1 5o@1 6s@2 7o@3", "7S");
}

/* --- any cluster, any luck ---------------------------------------------------------------------
 */

struct walk {
    struct rng rng;
    struct roles roles;
    struct roles_member members[MEMBERS_MAX];
    struct roles_view view;
};

static unsigned count(const struct walk *walk, bool well_only)
{
    unsigned voters = 0;
    for (unsigned i = 0; i < walk->view.count; i++) {
        const struct roles_member *member = &walk->members[i];
        voters +=
            member->role == ROLE_VOTER && ((member->reachable && member->caught_up) || !well_only);
    }
    return voters;
}

static void shake(struct walk *walk)
{
    struct roles_member *member = &walk->members[1 + rng_below(&walk->rng, walk->view.count - 1)];
    switch (rng_below(&walk->rng, 5)) {
    case 0:
        member->reachable = !member->reachable;
        member->unhealthy_since_ns = walk->view.now_ns;
        break;
    case 1:
        member->caught_up = !member->caught_up;
        member->unhealthy_since_ns = walk->view.now_ns;
        break;
    case 2:
        member->may_vote = rng_below(&walk->rng, 4) != 0;
        break;
    case 3:
        member->one_way = !member->one_way;
        member->unhealthy_since_ns = walk->view.now_ns;
        break;
    default:
        walk->view.voters_wanted = 1 + 2 * (unsigned)rng_below(&walk->rng, 3);
    }
}

/* Take the step. No step may cost a majority that was there. */
static bool take_step(struct walk *walk)
{
    bool served = count(walk, true) > count(walk, false) / 2;
    struct roles_step step = roles_next(&walk->roles, &walk->view);
    assert_true(roles_timer_ns(&walk->roles, &walk->view) > walk->view.now_ns);
    for (unsigned i = 0; i < walk->view.count; i++) {
        if (walk->members[i].id == step.id) {
            assert_int_not_equal(walk->members[i].role, step.role);
            assert_false(i == 0);
            walk->members[i].role = step.role;
        }
    }
    assert_true(!served || count(walk, true) > count(walk, false) / 2);
    return step.id != 0;
}

/* Pairs of voters that would fail together. */
static unsigned count_pairs(const struct walk *walk)
{
    unsigned pairs = 0;
    for (unsigned i = 0; i < walk->view.count; i++) {
        for (unsigned k = 0; k < i; k++) {
            const struct roles_member *one = &walk->members[i];
            const struct roles_member *other = &walk->members[k];
            pairs += one->role == ROLE_VOTER && other->role == ROLE_VOTER && one->zone != 0 &&
                     one->zone == other->zone;
        }
    }
    return pairs;
}

/* No voter but the leader could be exchanged for one that stands more alone. */
static void expect_spread(struct walk *walk)
{
    unsigned pairs = count_pairs(walk);
    for (unsigned i = 1; i < walk->view.count; i++) {
        for (unsigned k = 1; k < walk->view.count; k++) {
            struct roles_member *voter = &walk->members[i];
            struct roles_member *other = &walk->members[k];
            if (voter->role == ROLE_VOTER && other->role != ROLE_VOTER && other->may_vote) {
                enum role role = other->role;
                other->role = ROLE_VOTER;
                voter->role = role;
                assert_true(count_pairs(walk) >= pairs);
                voter->role = ROLE_VOTER;
                other->role = role;
            }
        }
    }
}

/* Until nothing moves any more. */
static void rest(struct walk *walk)
{
    unsigned steps = 0;
    for (unsigned idle = 0; idle < 5;) {
        walk->view.now_ns += SECOND_NS;
        idle = take_step(walk) ? 0 : idle + 1;
        assert_true(++steps < 100);
    }
}

/* Everybody is well again: the design is reached and then nothing moves any more. */
static void settle(struct walk *walk)
{
    unsigned able = 0;
    for (unsigned i = 0; i < walk->view.count; i++) {
        walk->members[i].reachable = true;
        walk->members[i].one_way = false;
        walk->members[i].caught_up = true;
        walk->members[i].unhealthy_since_ns = walk->view.now_ns;
        able += walk->members[i].may_vote ? 1 : 0;
    }
    rest(walk);
    unsigned possible = able % 2 == 0 ? able - 1 : able;
    unsigned wanted = walk->view.voters_wanted < possible ? walk->view.voters_wanted : possible;
    if (count(walk, false) != wanted) {
        fail_msg("%u voters, %u wanted, %u of %u may vote", count(walk, false),
                 walk->view.voters_wanted, able, walk->view.count);
    }
    expect_spread(walk);
}

UNIT(test_roles__any_luck_ends_well)
{
    for (uint64_t seed = 1; seed <= 3000; seed++) {
        struct walk walk = {.view = {.self_id = 1,
                                     .voters_wanted = 3,
                                     .standbys_wanted = 2,
                                     .replace_after_ns = REPLACE_AFTER_MS_DEFAULT * NS_PER_MS,
                                     .now_ns = NOW_NS}};
        rng_init(&walk.rng, seed);
        walk.view.members = walk.members;
        walk.view.count = 2 + (unsigned)rng_below(&walk.rng, MEMBERS_MAX - 1);
        for (unsigned i = 0; i < walk.view.count; i++) {
            walk.members[i] = (struct roles_member){
                .id = i + 1,
                .role = i == 0 ? ROLE_VOTER : ROLE_SPARE,
                .zone = (uint32_t)rng_below(&walk.rng, 4),
                .may_vote = true,
                .reachable = true,
                .caught_up = true,
            };
        }
        for (unsigned turn = 0; turn < 200; turn++) {
            walk.view.now_ns += rng_below(&walk.rng, 20 * SECOND_NS);
            if (rng_below(&walk.rng, 3) == 0) {
                shake(&walk);
            }
            (void)take_step(&walk);
        }
        settle(&walk);
    }
}

/* One after the other is gone for good, and the rest has a majority each time: as long as there are
 * enough, those who vote are there. */
UNIT(test_roles__the_dead_are_replaced_by_whoever_is_left)
{
    for (uint64_t seed = 1; seed <= 3000; seed++) {
        struct walk walk = {.view = {.self_id = 1,
                                     .replace_after_ns = REPLACE_AFTER_MS_DEFAULT * NS_PER_MS,
                                     .now_ns = NOW_NS}};
        rng_init(&walk.rng, seed);
        walk.view.members = walk.members;
        walk.view.voters_wanted = 3 + 2 * (unsigned)rng_below(&walk.rng, 2);
        walk.view.standbys_wanted = (unsigned)rng_below(&walk.rng, 4);
        walk.view.count = MEMBERS_MAX;
        for (unsigned i = 0; i < MEMBERS_MAX; i++) {
            walk.members[i] = (struct roles_member){.id = i + 1,
                                                    .role = i == 0 ? ROLE_VOTER : ROLE_SPARE,
                                                    .zone = (uint32_t)rng_below(&walk.rng, 4),
                                                    .may_vote = true,
                                                    .reachable = true,
                                                    .caught_up = true};
        }
        rest(&walk);
        for (unsigned left = MEMBERS_MAX; left > walk.view.voters_wanted; left--) {
            struct roles_member *victim = nullptr;
            while (victim == nullptr || !victim->reachable) {
                victim = &walk.members[1 + rng_below(&walk.rng, MEMBERS_MAX - 1)];
            }
            victim->reachable = false;
            victim->caught_up = false;
            victim->unhealthy_since_ns = walk.view.now_ns;
            walk.view.now_ns += REPLACE_AFTER_MS_DEFAULT * NS_PER_MS;
            rest(&walk);
            assert_int_equal(count(&walk, true), walk.view.voters_wanted);
            assert_int_equal(count(&walk, false), walk.view.voters_wanted);
        }
    }
}
