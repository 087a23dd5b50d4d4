/* What is sent, to whom and how often, until it has been executed once: other leaders, lost and
 * late copies, refusals, strange answers, and the end of the node. */
#include "node/router/router.h"

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_router__r1_a_retried_take_steals_nothing, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t a = bed_take(bed, "k", "a", 5000);
    bed_apply(bed, 0); /* its reply is lost with the link */
    router_peer_down(bed->router, 2, bed->now_ns);
    uint32_t b = bed_take(bed, "k", "b", 5000);
    bed_follow(bed, 3, 2);
    assert_int_equal(bed->sending_count, 4); /* b, then to the new leader both again */
    for (uint32_t i = 1; i < 4; i++) {
        if (bed->sendings[i].sequence != bed->sendings[0].sequence &&
            !slice_equal(bed_holder(bed, "k"), slice_text("b"))) {
            bed_serve(bed, i);
        }
    }
    assert_int_equal(bed->calls[b].outcome, OUTCOME_KIND_GRANTED);
    for (uint32_t i = 1; i < 4; i++) {
        if (bed->sendings[i].sequence == bed->sendings[0].sequence) {
            assert_int_equal(bed->sendings[i].term, 2);
            bed_serve(bed, i);
        }
    }
    assert_int_equal(bed->calls[a].outcome, OUTCOME_KIND_GRANTED);
    assert_true(bed->calls[a].token < bed->calls[b].token);
    assert_true(slice_equal(bed_holder(bed, "k"), slice_text("b")));
    uint32_t renewal = bed_renew(bed, "k", "a", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[renewal].outcome, OUTCOME_KIND_LOST);
}

UNIT_WITH(test_router__r5_no_reply_before_the_answer, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_run(bed, 2000);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_apply(bed, 0);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_reply(bed, 0);
    assert_int_equal(bed->calls[call].replies, 1);
}

UNIT_WITH(test_router__another_leader_gets_the_same_number_at_once, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    bed_take(bed, "k", "a", 5000);
    bed_follow(bed, 3, 2);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].peer_id, 3);
    assert_int_equal(bed->sendings[1].term, 2);
    assert_int_equal(bed->sendings[1].sequence, bed->sendings[0].sequence);
    assert_int_equal(bed->sendings[1].at_ns, bed->now_ns);
}

UNIT_WITH(test_router__the_same_leader_in_a_new_term_gets_it_again, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    bed_take(bed, "k", "a", 5000);
    bed_follow(bed, 2, 3);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].term, 3);
}

UNIT_WITH(test_router__what_the_replica_here_has_waits_for_its_completion,
          bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 5000);
    bed_follow(bed, 2, 2);
    bed_run(bed, 1000);
    assert_int_equal(bed->sending_count, 1);
    bed_refuse(bed, 0, STATUS_LEADERSHIP_LOST);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].peer_id, 2);
}

UNIT_WITH(test_router__an_unanswered_forward_is_sent_again, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_run(bed, 499);
    assert_int_equal(bed->sending_count, 1);
    bed_run(bed, 1);
    assert_int_equal(bed->sending_count, 2);
    bed_run(bed, 1000);
    assert_int_equal(bed->sending_count, 3);
    bed_run(bed, 1999);
    assert_int_equal(bed->sending_count, 3);
    bed_run(bed, 1);
    assert_int_equal(bed->sending_count, 4);
    /* The first copy's answer counts as well as any other's. */
    bed_serve(bed, 0);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_router__a_refused_sending_pauses_longer_each_time, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 5000);
    for (uint32_t i = 0; i < 20; i++) {
        uint64_t before_ns = bed->now_ns;
        bed_refuse(bed, bed->sending_count - 1, STATUS_DISK_FULL);
        uint32_t sent = bed->sending_count;
        while (bed->sending_count == sent) {
            bed_run(bed, 1);
        }
        uint64_t pause_ns = bed->now_ns - before_ns;
        assert_true(pause_ns >= 2 * BED_MS && pause_ns <= 101 * BED_MS);
        assert_true(i < 6 || pause_ns >= 50 * BED_MS);
    }
}

/* Not executed and not kept: the number may be sent again, and still be executed once. */
UNIT_WITH(test_router__a_number_that_was_not_kept_is_sent_again, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_answer(bed, 0, OP_KIND_TAKE, STATUS_OVERLOADED);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_run(bed, 100);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].sequence, bed->sendings[0].sequence);
    bed_serve(bed, 1);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    uint32_t other = bed_take(bed, "l", "a", 100);
    while (bed->calls[other].replies == 0) {
        bed_answer(bed, bed->sending_count - 1, OP_KIND_TAKE, STATUS_OVERLOADED);
        bed_run(bed, 1);
    }
    assert_int_equal(bed->calls[other].status, STATUS_OVERLOADED);
    assert_int_equal(bed_stats(bed).settles, 0);
}

/* While the way to the leader is full nothing is sent; the time that is left is counted from when
 * it is. */
UNIT_WITH(test_router__a_forward_waits_here_and_not_on_its_way, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    router_hold_commands(bed->router, true);
    uint32_t late = bed_take(bed, "k", "a", 100);
    uint32_t call = bed_take(bed, "l", "a", 5000);
    bed_run(bed, 100);
    assert_int_equal(bed->sending_count, 0);
    assert_int_equal(status_api_error(bed->calls[late].status), API_ERROR_UNAVAILABLE);
    assert_int_equal(bed_stats(bed).settles, 0);
    router_hold_commands(bed->router, false);
    bed_turn(bed);
    assert_int_equal(bed->sending_count, 1);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    /* The same goes for a leader's own proposals. */
    router_hold_commands(bed->router, true);
    bed_lead(bed, 2);
    bed_take(bed, "m", "a", 5000);
    assert_int_equal(bed->sending_count, 1);
}

UNIT_WITH(test_router__strange_answers_change_nothing, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 1000);
    struct router_ticket ticket = bed->sendings[0].ticket;
    struct router_ticket others[] = {
        {.id = ticket.id + 1, .attempt = 0},       {.id = ticket.id ^ (1ull << 40), .attempt = 0},
        {.id = ticket.id, .attempt = 1},           {.id = 0, .attempt = 0},
        {.id = UINT64_MAX, .attempt = UINT32_MAX},
    };
    bed_apply(bed, 0);
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        router_answered(bed->router, others[i], STATUS_OK, buf_slice(&bed->sendings[0].result),
                        bed->now_ns);
        router_answered(bed->router, others[i], STATUS_INVALID, (struct slice){0}, bed->now_ns);
    }
    bed_turn(bed);
    assert_int_equal(bed->calls[call].replies, 0);
    /* Bytes that are no result count as a lost answer: the number is sent again. */
    router_answered(bed->router, ticket, STATUS_OK, slice_text("nonsense"), bed->now_ns);
    bed_run(bed, 10);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].sequence, bed->sendings[0].sequence);
    bed_serve(bed, 1);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    bed_reply(bed, 0);
    assert_int_equal(bed->calls[call].replies, 1);
}

UNIT_WITH(test_router__refused_for_good_is_an_internal_error, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 1000);
    bed_refuse(bed, 0, STATUS_MALFORMED);
    assert_int_equal(bed->calls[call].status, STATUS_INTERNAL);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__the_end_answers_everything_once, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t sent = bed_take(bed, "k", "a", 5000);
    uint32_t read = bed_owner(bed, "k", 5000);
    bed_orphan(bed);
    uint32_t unsent = bed_take(bed, "l", "b", 5000);
    router_close(bed->router);
    struct request *request = nullptr;
    struct proto_request asked = {.method = PROTO_METHOD_COUNT};
    assert_int_equal(router_submit(bed->router, &asked, UINT64_MAX, nullptr, &request),
                     STATUS_CLOSING);
    bed_turn(bed);
    assert_int_equal(bed->calls[sent].replies, 0);
    router_end(bed->router, bed->now_ns);
    bed_turn(bed);
    assert_int_equal(bed->calls[sent].status, STATUS_UNKNOWN);
    assert_int_equal(bed->calls[unsent].status, STATUS_CLOSING);
    assert_int_equal(bed->calls[read].status, STATUS_CLOSING);
    assert_true(router_idle(bed->router));
}
