/* The origin under which a node numbers its commands: nothing is sent before it is open, and when
 * the state machine has forgotten it, what was sent once goes again under a new one. */
#include "node/router/router.h"

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_router__nothing_is_sent_before_the_origin_is_known, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    uint32_t call = bed_take(bed, "k", "a", 5000);
    assert_int_equal(bed->sending_count, 1);
    assert_int_equal(bed->sendings[0].kind, OP_KIND_OPEN_ORIGIN);
    bed_run(bed, 100);
    assert_int_equal(bed->sending_count, 1);
    bed_serve(bed, 0);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].kind, OP_KIND_TAKE);
    assert_int_equal(bed->sendings[1].sequence, 1);
    assert_int_equal(bed->sendings[1].confirmed, 0);
    bed_serve(bed, 1);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_refused_opening_is_tried_again_with_another_nonce,
          bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_take(bed, "k", "a", 5000);
    bed_refuse(bed, 0, STATUS_NOT_SERVING);
    bed_run(bed, 10);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->sendings[1].kind, OP_KIND_OPEN_ORIGIN);
    assert_false(
        slice_equal(buf_slice(&bed->sendings[0].command), buf_slice(&bed->sendings[1].command)));
}

UNIT_WITH(test_router__a_late_opening_makes_an_origin_that_nobody_uses, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_follow(bed, 2, 1);
    bed_take(bed, "k", "a", 5000);
    bed_run(bed, 600); /* unanswered: asked again */
    assert_int_equal(bed->sending_count, 2);
    bed_serve(bed, 1);
    uint64_t origin = bed->sendings[2].origin;
    bed_apply(bed, 0); /* the lost copy arrives after all */
    bed_reply(bed, 0);
    bed_take(bed, "l", "a", 5000);
    assert_int_equal(bed->sendings[3].origin, origin);
}

static void forget_origins(struct bed *bed)
{
    bed->clock_ms += ORIGIN_RETENTION_MS_DEFAULT + 1;
    struct entry entry = {.stamp_ms = bed->clock_ms};
    fsm_apply(bed->fsm, ++bed->index, &entry, nullptr, nullptr);
    fsm_apply(bed->fsm, ++bed->index, &entry, nullptr, nullptr);
}

UNIT_WITH(test_router__sent_once_goes_again_under_a_new_origin, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    forget_origins(bed);
    uint32_t calls[3];
    calls[0] = bed_take(bed, "k", "a", 5000);
    calls[1] = bed_take(bed, "l", "a", 5000);
    bed_apply(bed, 0);
    assert_int_equal(bed->sendings[0].result_status, STATUS_ORIGIN_UNKNOWN);
    bed_reply(bed, 0);
    assert_int_equal(bed->sendings[2].kind, OP_KIND_OPEN_ORIGIN);
    calls[2] = bed_take(bed, "m", "a", 5000);
    assert_int_equal(bed->sending_count, 3);
    bed_serve(bed, 2);
    assert_int_equal(bed->sending_count, 5); /* k again and m; l waits for its own answer */
    assert_int_not_equal(bed->sendings[3].origin, bed->sendings[0].origin);
    bed_settle_all(bed);
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(bed->calls[calls[i]].replies, 1);
        assert_int_equal(bed->calls[calls[i]].outcome, OUTCOME_KIND_GRANTED);
    }
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).origins, 2);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__sent_twice_to_a_forgotten_origin_is_unknown, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_apply(bed, 0); /* executed; its answer is lost */
    bed_follow(bed, 3, 2);
    forget_origins(bed);
    bed_apply(bed, 1);
    assert_int_equal(bed->sendings[1].result_status, STATUS_ORIGIN_UNKNOWN);
    bed_reply(bed, 1);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed_stats(bed).settling, 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__settles_of_a_forgotten_origin_are_done, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    forget_origins(bed);
    uint32_t other = bed_take(bed, "x", "z", 5000);
    uint32_t waiting = bed_take(bed, "y", "a", 5000);
    bed_serve(bed, 2);
    assert_int_equal(bed_stats(bed).settling, 0);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[other].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(bed->calls[waiting].outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_router__an_answer_before_the_origin_was_forgotten_still_counts,
          bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t first = bed_take(bed, "k", "a", 5000);
    uint32_t second = bed_take(bed, "l", "a", 5000);
    bed_apply(bed, 0);
    forget_origins(bed);
    bed_serve(bed, 1);
    bed_reply(bed, 0);
    assert_int_equal(bed->calls[first].outcome, OUTCOME_KIND_GRANTED);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[second].outcome, OUTCOME_KIND_GRANTED);
    assert_true(router_idle(bed->router));
}
