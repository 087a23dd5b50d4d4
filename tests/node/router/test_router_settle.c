/* Settling: of a call that ended UNKNOWN, or whose caller never got its grant, no lease is left,
 * and whoever could notice waits until that is certain. */
#include "node/router/router.h"

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_router__settled_before_it_was_applied_is_void, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    bed_serve(bed, 1);
    assert_true(router_idle(bed->router));
    bed_apply(bed, 0); /* the late forward */
    assert_int_equal(bed->sendings[0].result_status, STATUS_VOID);
    bed_reply(bed, 0);
    assert_null(bed_holder(bed, "k").base);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
    /* Also after the mark has moved over it. */
    bed_take(bed, "l", "a", 5000);
    bed_settle_all(bed);
    bed_apply(bed, 0);
    assert_null(bed_holder(bed, "k").base);
}

UNIT_WITH(test_router__settled_after_it_was_applied_ends_the_lease, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    bed_apply(bed, 0);
    assert_non_null(bed_holder(bed, "k").base);
    bed_serve(bed, 1);
    assert_null(bed_holder(bed, "k").base);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_lease_that_was_held_before_is_kept_when_settled, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 5000);
    bed_settle_all(bed);
    bed_follow(bed, 2, 1);
    uint32_t again = bed_take(bed, "k", "a", 400);
    bed_run(bed, 400);
    bed_apply(bed, 1);
    bed_serve(bed, 2);
    assert_int_equal(bed->calls[again].status, STATUS_UNKNOWN);
    assert_true(slice_equal(bed_holder(bed, "k"), slice_text("a")));
}

UNIT_WITH(test_router__a_settle_is_sent_until_it_is_answered, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    bed_run(bed, 120000);
    uint32_t sent = bed->sending_count;
    assert_true(sent > 20);
    bed_refuse(bed, sent - 1, STATUS_NOT_LEADER);
    bed_orphan(bed);
    bed_run(bed, 10000);
    assert_int_equal(bed->sending_count, sent);
    bed_lead(bed, 7);
    assert_int_equal(bed->sending_count, sent + 1);
    bed_refuse(bed, sent, STATUS_LEADERSHIP_LOST);
    bed_run(bed, 100);
    assert_int_equal(bed->sending_count, sent + 2);
    bed_serve(bed, sent + 1);
    assert_true(router_idle(bed->router));
    bed_run(bed, 10000);
    assert_int_equal(bed->sending_count, sent + 2);
}

/* What the state machine could not keep is not void yet: only then may the number be confirmed. */
UNIT_WITH(test_router__a_settle_that_was_not_kept_is_sent_again, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    static const enum status refusals[] = {STATUS_OVERLOADED, STATUS_UNINITIALISED};
    for (uint32_t i = 0; i < 2; i++) {
        bed_answer(bed, 1 + i, OP_KIND_SETTLE, refusals[i]);
        bed_run(bed, 100);
        assert_int_equal(bed->sending_count, 3 + i);
        assert_int_equal(bed_stats(bed).settling, 1);
        assert_int_equal(bed_stats(bed).unconfirmed, 1);
    }
    bed_serve(bed, 3);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

/* Has takes answered in one burst, so that the state machine has not heard that they are confirmed.
 * Then loses takes of "lost" with the leader. Returns the first sending to the next leader. */
static uint32_t lose_after_burst(struct bed *bed, uint32_t answered, uint32_t lost)
{
    const uint64_t takes_max = UNCONFIRMED_MAX - ROUTER_WINDOW_RESERVE; /* renewals fill the rest */
    bed_open(bed);
    bed_follow(bed, 2, 1);
    for (uint32_t i = 0; i < answered; i++) {
        (i < takes_max ? bed_take : bed_renew)(bed, "filler", "filler", 5000);
    }
    bed_settle_all(bed);
    for (uint32_t i = 0; i < lost; i++) {
        (i < takes_max ? bed_take : bed_renew)(bed, "lost", "a", 150);
    }
    bed_run(bed, 150);
    assert_int_equal(bed_stats(bed).settling, lost);
    uint32_t first = bed->sending_count;
    bed_follow(bed, 3, 2);
    return first;
}

static void assert_writes_again(struct bed *bed, uint32_t sending)
{
    uint32_t call = bed_take(bed, "next", "a", 5000);
    for (unsigned round = 0; round < 3; round++) {
        while (sending < bed->sending_count) {
            bed_serve(bed, sending++);
        }
        bed_run(bed, 100);
    }
    assert_true(router_idle(bed->router));
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    bed_settle_all(bed); /* the lost takes arrive late */
    assert_null(bed_holder(bed, "lost").base);
    assert_non_null(bed_holder(bed, "filler").base);
}

UNIT_WITH(test_router__a_window_of_settles_drains_a_full_origin, bed_set_up, bed_tear_down)
{
    assert_writes_again(*state, lose_after_burst(*state, UNCONFIRMED_MAX, UNCONFIRMED_MAX));
}

UNIT_WITH(test_router__a_few_settles_drain_a_full_origin, bed_set_up, bed_tear_down)
{
    assert_writes_again(*state, lose_after_burst(*state, 1000, 30));
}

UNIT_WITH(test_router__a_grant_just_before_the_filler_is_taken_back, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    uint32_t settle = lose_after_burst(bed, UNCONFIRMED_MAX, 1);
    bed_serve(bed, settle);
    assert_int_equal(bed->sendings[settle].result_status, STATUS_OVERLOADED);
    bed_apply(bed, UNCONFIRMED_MAX);
    assert_non_null(bed_holder(bed, "lost").base);
    assert_writes_again(bed, settle + 1);
}

/* --- who waits meanwhile */

UNIT_WITH(test_router__while_settling_the_owner_and_the_key_wait, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    uint32_t settle = bed->sending_count - 1;
    uint32_t of_owner = bed_take(bed, "other", "a", 5000);
    uint32_t of_key = bed_owner(bed, "k", 5000);
    assert_int_equal(bed->sending_count, settle + 1);
    assert_int_equal(bed->reads_asked_peer, 0);
    assert_int_equal(bed_stats(bed).waiting, 2);

    bed_take(bed, "k", "b", 5000); /* another owner's write goes on */
    bed_owner(bed, "other", 5000); /* and the read of another key */
    assert_int_equal(bed->sending_count, settle + 2);
    assert_int_equal(bed->reads_asked_peer, 1);

    bed_serve(bed, settle);
    assert_int_equal(bed->sending_count, settle + 3);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[of_owner].outcome, OUTCOME_KIND_GRANTED);
    uint32_t round = bed->read_last.round;
    struct read_queue_point_reply point = {
        .ticket = bed->read_last.ticket, .status = STATUS_OK, .index = bed->index};
    read_queue_point(router_reads(bed->router), &point, bed->now_ns);
    bed_turn(bed);
    (void)read_queue_reached(router_reads(bed->router), round, STATUS_OK, 0, bed->now_ns);
    bed_turn(bed);
    assert_int_equal(bed->calls[of_key].replies, 0); /* it asks for a point of its own now */
    assert_int_equal(bed->reads_asked_peer, 2);
}

UNIT_WITH(test_router__what_is_held_back_ends_at_its_deadline, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    uint32_t write = bed_take(bed, "other", "a", 300);
    uint32_t read = bed_owner(bed, "k", 300);
    bed_run(bed, 299);
    assert_int_equal(bed->calls[write].replies + bed->calls[read].replies, 0);
    bed_run(bed, 1);
    assert_int_equal(status_api_error(bed->calls[write].status), API_ERROR_UNAVAILABLE);
    assert_int_equal(status_api_error(bed->calls[read].status), API_ERROR_UNAVAILABLE);
}

UNIT_WITH(test_router__a_stale_read_is_not_held_back, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    struct key_item key = {.key = slice_text("k")};
    struct proto_request asked = {
        .method = PROTO_METHOD_OWNER,
        .op = {.ns = slice_text(NAMESPACE_DEFAULT), .keys = &key, .key_count = 1},
        .stale = true,
    };
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, 100, &call), STATUS_OK);
    assert_int_equal(bed->calls[call].replies, 1);
    assert_int_equal(bed->calls[call].status, STATUS_OK);
}

/* --- callers that got no reply */

UNIT_WITH(test_router__a_grant_that_was_not_written_is_settled, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed->keep_replies = true;
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(bed_stats(bed).unconfirmed, 1);
    bed_deliver(bed, call, false);
    assert_int_equal(bed->sendings[1].kind, OP_KIND_SETTLE);
    uint32_t next = bed_take(bed, "l", "a", 5000);
    assert_int_equal(bed->sending_count, 2); /* its owner waits */
    bed_apply(bed, 1);
    assert_null(bed_holder(bed, "k").base);
    bed_reply(bed, 1);
    bed_settle_all(bed);
    bed_deliver(bed, next, true);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__other_outcomes_that_were_not_written_are_confirmed,
          bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 5000);
    bed_settle_all(bed);
    bed->keep_replies = true;
    uint32_t held = bed_claim(bed, "k", "b", 5000);
    uint32_t again = bed_take(bed, "k", "a", 5000); /* held before: nothing to take back */
    uint32_t renewed = bed_renew(bed, "k", "a", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[held].outcome, OUTCOME_KIND_HELD);
    assert_true(bed->calls[again].held_before);
    assert_int_equal(bed->calls[renewed].outcome, OUTCOME_KIND_RENEWED);
    bed_deliver(bed, held, false);
    bed_deliver(bed, again, false);
    bed_deliver(bed, renewed, false);
    assert_int_equal(bed_stats(bed).settles, 0);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__abandoned_before_it_was_sent_leaves_nothing, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_orphan(bed);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_abandon(bed, call);
    assert_true(router_idle(bed->router));
    bed_lead(bed, 1);
    bed_open(bed);
    bed_orphan(bed);
    call = bed_take(bed, "k", "a", 5000); /* numbered, unsent */
    bed_abandon(bed, call);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__abandoned_after_it_was_sent_is_settled, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_abandon(bed, call);
    assert_int_equal(bed->sendings[1].kind, OP_KIND_SETTLE);
    bed_serve(bed, 0); /* nobody is there to hear it */
    bed_serve(bed, 1);
    assert_null(bed_holder(bed, "k").base);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed->calls[call].replies, 0);
}
