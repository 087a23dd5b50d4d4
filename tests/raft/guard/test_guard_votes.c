/* Votes: of a node that libraft believes to have none, answers that come late, terms that come
 * twice or that nobody is told of; the cures "votes", "removed", "results", "terms", "transfer" and
 * "hidden". */
#include "raft/guard/guard.h"

#include "tests/raft/one_node.h"
#include "tests/unit.h"

/* Node 2 is no voter of the configuration {1: voter, 2: spare} that it knows, and follows node
 * 1. */
static struct one_node *follower(unsigned cures)
{
    struct one_node *node = one_node_create(2, cures);
    one_node_boot(node, 1, 1);
    const struct one_node_append heartbeat = {
        .from = 1, .term = 2, .prev_index = 1, .prev_term = 1, .commit = 1};
    assert_true(one_node_append(node, &heartbeat));
    assert_int_equal(node->raft.follower_state.current_leader.id, 1);
    return node;
}

/* Ask for a vote as `candidate`. */
static struct raft_request_vote_result ask(struct one_node *node, raft_id candidate, raft_term term,
                                           raft_term last_term, bool pre_vote)
{
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE,
        .server_id = candidate,
        .server_address = "candidate",
        .request_vote =
            {
                .version = 2,
                .term = term,
                .candidate_id = candidate,
                .last_log_index = 1,
                .last_log_term = last_term,
                .pre_vote = pre_vote,
            },
    };
    unsigned since = node->sent_count;
    (void)one_node_receive(node, &message);
    struct raft_message answer;
    assert_int_equal(one_node_count_sent(node, since, RAFT_REQUEST_VOTE_RESULT, &answer), 1);
    return answer.request_vote_result;
}

static bool granted(struct one_node *node, raft_id candidate, raft_term term, raft_term last_term,
                    bool pre_vote)
{
    return ask(node, candidate, term, last_term, pre_vote).vote_granted;
}

UNIT(test_guard_votes__the_former_leader_gets_the_vote_it_needs)
{
    struct one_node *node = follower(GUARD_WORKAROUNDS_ALL);
    assert_true(granted(node, 1, 3, 1, true));
    assert_int_equal(fake_disk_term(node->disk), 2); /* a pre-vote writes nothing */
    assert_true(granted(node, 1, 3, 1, false));
    assert_int_equal(fake_disk_term(node->disk), 3);
    assert_int_equal(fake_disk_vote(node->disk), 1);
    /* It still knows itself as what it was. */
    assert_int_equal(raft_role(&node->raft), RAFT_SPARE);
    assert_int_equal(guard_stats(node->guard)->votes_opened, 2);
    one_node_destroy(node);
}

UNIT(test_guard_votes__without_the_cure_there_is_no_leader_for_ever)
{
    struct one_node *node = follower(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_VOTES);
    assert_false(granted(node, 1, 3, 1, false));
    one_node_run_ms(node, 60000);
    assert_false(granted(node, 1, 4, 1, false));
    one_node_destroy(node);
}

UNIT(test_guard_votes__one_vote_a_term_and_only_for_a_log_as_good)
{
    struct one_node *node = follower(GUARD_WORKAROUNDS_ALL);
    assert_true(granted(node, 1, 3, 1, false));
    assert_false(granted(node, 3, 3, 1, false));
    assert_false(granted(node, 1, 4, 0, false)); /* its log is older */
    one_node_destroy(node);
}

/* Node `id`, the last of the voters, gets an entry by which only `left` of them remain. Then node 1
 * asks with a log that lacks it. */
static bool votes_after_demotion(unsigned cures, unsigned id, unsigned left, raft_index commit)
{
    struct one_node *node = one_node_create(id, cures);
    one_node_boot(node, id, 0);
    const struct one_node_entry demotion = {.term = 2, .voters = left, .spares = id - left};
    const struct one_node_append append = {.from = 1,
                                           .term = 2,
                                           .prev_index = 1,
                                           .prev_term = 1,
                                           .commit = commit,
                                           .entries = &demotion,
                                           .count = 1};
    assert_true(one_node_append(node, &append));
    one_node_run_ms(node, 20);
    assert_int_equal(raft_role(&node->raft), RAFT_SPARE);
    bool votes = granted(node, 1, 3, 1, true) && granted(node, 1, 3, 1, false);
    one_node_destroy(node);
    return votes;
}

UNIT(test_guard_votes__the_last_voter_is_elected_though_it_lost_the_demotion)
{
    assert_true(votes_after_demotion(GUARD_WORKAROUNDS_ALL, 2, 1, 1));
    assert_false(
        votes_after_demotion(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_VOTES, 2, 1, 1));
    assert_false(votes_after_demotion(GUARD_WORKAROUNDS_ALL, 2, 1, 2)); /* then it has lost more */
    assert_false(
        votes_after_demotion(GUARD_WORKAROUNDS_ALL, 3, 2, 1)); /* others may have committed */
}

UNIT(test_guard_votes__a_leader_that_is_followed_is_not_disturbed)
{
    struct one_node *node = follower(GUARD_WORKAROUNDS_ALL);
    assert_false(granted(node, 3, 3, 1, false));
    assert_false(granted(node, 1, 2, 1, false)); /* a late copy of its campaign for this term */
    assert_int_equal(node->raft.follower_state.current_leader.id, 1);
    /* Its link breaks: forgotten, though this node does not stand for election itself. */
    uint64_t delay_ns = 0;
    assert_false(guard_leader_link_lost(node->guard, 1, &delay_ns));
    assert_true(granted(node, 3, 3, 1, false));
    one_node_destroy(node);
}

/* Node 1 leads, and node 3 has no vote as far as it knows. A leader had handed over to node 3,
 * which reads that late. */
static bool leader_falls(unsigned cures, raft_index last_index)
{
    struct one_node *node = one_node_create(1, cures);
    one_node_boot(node, 1, 1);
    assert_int_equal(one_node_propose(node, 7), 0);
    one_node_run_ms(node, 20);
    assert_int_equal(node->raft.last_stored, 2);
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE,
        .server_id = 3,
        .server_address = "3",
        .request_vote =
            {
                .version = 2,
                .term = 9,
                .candidate_id = 3,
                .last_log_index = last_index,
                .last_log_term = 1,
                .disrupt_leader = true,
            },
    };
    (void)one_node_receive(node, &message);
    bool fell = node->raft.state != RAFT_LEADER;
    assert_int_equal(fake_disk_term(node->disk), fell ? 9 : 1);
    one_node_destroy(node);
    return fell;
}

UNIT(test_guard_votes__m6_who_has_no_vote_any_more_deposes_nobody)
{
    assert_false(leader_falls(GUARD_WORKAROUNDS_ALL, 1));
    assert_true(leader_falls(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_REMOVED, 1));
    /* It may have got its vote by an entry that the leader lacks. */
    assert_true(leader_falls(GUARD_WORKAROUNDS_ALL, 3));
}

/* Node 2 follows nobody; an answer to a pre-vote of its own, for term 3, comes late. */
static raft_term term_after_late_answer(unsigned cures)
{
    struct one_node *node = one_node_create(2, cures);
    one_node_boot(node, 3, 0);
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE_RESULT,
        .server_id = 1,
        .server_address = "1",
        .request_vote_result =
            {.version = 2, .term = 3, .vote_granted = true, .pre_vote = true, .features = 1},
    };
    (void)one_node_receive(node, &message);
    raft_term term = raft_current_term(&node->raft);
    one_node_destroy(node);
    return term;
}

UNIT(test_guard_votes__a_late_answer_to_a_pre_vote_raises_no_term)
{
    assert_int_equal(term_after_late_answer(GUARD_WORKAROUNDS_ALL), 1);
    assert_int_equal(
        term_after_late_answer(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_RESULTS), 3);
}

/* A voter that is alone proposes, and dies before that is on its disk, though others may have it;
 * then it proposes something else. True when both entries have one place and one term. */
static bool two_entries_in_one_place(unsigned cures)
{
    struct one_node *node = one_node_create(1, cures);
    one_node_boot(node, 1, 1);
    guard_lead(node->guard);
    raft_term term = node->raft.current_term;
    fake_disk_starve(node->disk, true); /* nothing of it is written */
    assert_int_equal(one_node_propose(node, 7), 0);
    raft_index index = raft_last_index(&node->raft);
    one_node_crash(node);
    fake_disk_starve(node->disk, false);

    one_node_boot(node, 0, 0);
    assert_int_equal(node->raft.state, RAFT_LEADER);
    guard_lead(node->guard);
    assert_int_equal(one_node_propose(node, 8), 0);
    one_node_run_ms(node, 20);
    struct slice bytes;
    raft_term term_now = fake_disk_entry(node->disk, index, &bytes);
    assert_int_equal(bytes.base[0], 8);
    one_node_destroy(node);
    return term_now == term;
}

UNIT(test_guard_votes__who_leads_alone_begins_a_new_term)
{
    assert_false(two_entries_in_one_place(GUARD_WORKAROUNDS_ALL));
    assert_true(
        two_entries_in_one_place(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_TERMS));
}

/* Three voters, of which the one with the best log is in the lowest term. All others refuse it for
 * its term, and it refuses them for their logs. */
static raft_term term_after_refusal(unsigned cures)
{
    struct one_node *other = one_node_create(2, cures);
    one_node_boot(other, 3, 0);
    (void)granted(other, 3, 9, 0, false); /* campaigns that nobody won have brought it to term 9 */
    assert_int_equal(other->raft.current_term, 9);

    struct one_node *best = one_node_create(1, cures);
    one_node_boot(best, 3, 0);
    one_node_run_ms(best, 5000);
    assert_int_equal(best->raft.state, RAFT_CANDIDATE);
    raft_term term = best->raft.current_term;
    struct raft_message answer = {
        .type = RAFT_REQUEST_VOTE_RESULT,
        .server_id = 2,
        .server_address = "2",
        .request_vote_result = ask(other, 1, term + 1, 1, true),
    };
    assert_false(answer.request_vote_result.vote_granted);
    (void)one_node_receive(best, &answer);
    raft_term told = best->raft.current_term;
    one_node_destroy(other);
    one_node_destroy(best);
    return told;
}

UNIT(test_guard_votes__who_asks_in_an_old_term_is_told_of_the_new_one)
{
    assert_int_equal(term_after_refusal(GUARD_WORKAROUNDS_ALL), 9);
    assert_int_equal(term_after_refusal(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_HIDDEN),
                     1);
}

/* Node 1 begins a transfer to node 2 with two entries in flight. Returns the number of the
 * acknowledgement after which it tells node 2 to campaign. */
static unsigned acks_before_transfer(unsigned cures)
{
    struct one_node *node = one_node_create(1, cures);
    one_node_boot(node, 3, 0);
    one_node_elect(node, 2);
    one_node_run_ms(node, 20);
    raft_index last = raft_last_index(&node->raft);
    (void)one_node_ack(node, 2, 0, last);
    assert_int_equal(one_node_propose(node, 1), 0);
    assert_int_equal(one_node_propose(node, 2), 0);
    struct raft_transfer transfer = {0};
    assert_int_equal(raft_transfer(&node->raft, &transfer, 2, nullptr), 0);
    unsigned acks = 0;
    struct raft_message sent;
    while (acks < 3 && one_node_count_sent(node, 0, RAFT_TIMEOUT_NOW, &sent) == 0) {
        (void)one_node_ack(node, 2, 0, last + ++acks);
    }
    one_node_destroy(node);
    return acks;
}

UNIT(test_guard_votes__a_successor_campaigns_only_with_the_whole_log)
{
    assert_int_equal(acks_before_transfer(GUARD_WORKAROUNDS_ALL), 2);
    assert_int_equal(
        acks_before_transfer(GUARD_WORKAROUNDS_ALL & ~(unsigned)GUARD_WORKAROUND_TRANSFER), 1);
}
