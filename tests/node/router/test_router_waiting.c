/* Requests that wait for their key: submitted again under new numbers, in order of arrival, and
 * always answered. */
#include "node/router/router.h"

#include <stdio.h>

#include "client/lease/held_lease.h"
#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

/* A bed where "holder" has "k". */
static struct bed *begin(void **state)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "holder", 5000);
    bed_settle_all(bed);
    return bed;
}

static void check_refused(const struct bed *bed, uint32_t call)
{
    assert_int_equal(bed->calls[call].replies, 1);
    assert_int_equal(bed->calls[call].status, STATUS_OK);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_HELD);
    assert_string_equal(bed->calls[call].holder, "holder");
}

UNIT_WITH(test_router__a_refusal_is_waited_out, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 4000);
    assert_int_equal(bed_stats(bed).unconfirmed, 0); /* nobody will ask for the refusal */
    uint32_t refused = bed->sending_count - 1;
    bed_run(bed, 700);
    bed_release(bed, "k", "holder");
    uint32_t again = bed->sending_count - 1;
    assert_int_equal(bed->calls[call].replies, 0);
    assert_true(bed->sendings[again].sequence > bed->sendings[refused].sequence);
    bed_run(bed, 50);
    bed_serve(bed, again);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(bed->calls[call].waited_ms, 700); /* its holder counts from there */
    assert_true(slice_equal(bed_holder(bed, "k"), slice_text("a")));
    assert_true(router_idle(bed->router));
}

/* The counterexample of tests/spin/lease_time.pml with NO_WAIT_MARGIN. The caller's clock is 0.9 %
 * slower than the node's. Over a long wait, that is far more than the margin of a short TTL. */
UNIT_WITH(test_router__a_remote_waiter_with_a_slow_clock_gives_up_in_time, bed_set_up,
          bed_tear_down)
{
    const uint64_t wait_ms = 30000;
    const uint64_t ttl_ms = 1000;
    const uint64_t caller_ns_per_ms = 991000;
    struct bed *bed = begin(state);
    struct held_lease lease;
    held_lease_init(&lease);
    uint64_t number = held_lease_ask(&lease, 0, ttl_ms);
    struct proto_request asked = bed_request(bed, PROTO_METHOD_CLAIM, "k", "a");
    asked.op.remote = true;
    asked.op.ttl_ms = ttl_ms;
    asked.wait_ms = 2 * wait_ms;
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, asked.wait_ms, &call), STATUS_OK);
    bed_settle_all(bed);

    bed_run(bed, wait_ms);
    bed->clock_ms += wait_ms;
    bed_release(bed, "k", "holder");
    bed_settle_all(bed);
    const struct outcome outcome = {.kind = bed->calls[call].outcome,
                                    .token = bed->calls[call].token};
    const struct held_lease_answer answer = {.number = number,
                                             .waited_ms = bed->calls[call].waited_ms,
                                             .ttl_ms = ttl_ms,
                                             .outcome = &outcome};
    held_lease_answered(&lease, &answer);
    assert_true(held_lease_believes(&lease, (wait_ms + ttl_ms * 9 / 10) * caller_ns_per_ms));

    bed_run(bed, ttl_ms + 1);
    bed->clock_ms += ttl_ms + 1;
    uint32_t rival = bed_claim(bed, "k", "b", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[rival].outcome, OUTCOME_KIND_GRANTED);
    assert_false(held_lease_believes(&lease, (wait_ms + ttl_ms + 1) * caller_ns_per_ms));
}

UNIT_WITH(test_router__a_key_goes_from_one_waiter_to_the_next, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    static const char *const owners[] = {"holder", "a", "b", "c"};
    uint32_t calls[4] = {0};
    for (unsigned i = 1; i < 4; i++) {
        calls[i] = bed_await(bed, "k", owners[i], 4000);
    }
    for (unsigned i = 1; i < 4; i++) {
        uint32_t sent = bed->sending_count;
        bed_release(bed, "k", owners[i - 1]);
        assert_int_equal(bed->sending_count, sent + 2); /* the release, and one who asks again */
        bed_settle_all(bed);
        assert_int_equal(bed->calls[calls[i]].outcome, OUTCOME_KIND_GRANTED);
        assert_int_equal(bed_stats(bed).live, 3 - i);
    }
}

UNIT_WITH(test_router__the_last_refusal_ends_the_wait, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint64_t began_ns = bed->now_ns;
    uint32_t call = bed_await(bed, "k", "a", 700);
    bed_run(bed, 699);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_run(bed, 1);
    check_refused(bed, call);
    assert_int_equal(bed->calls[call].replied_ns, began_ns + 700 * BED_MS);
    assert_true(router_idle(bed->router));
}

/* Whoever waits as long as the deadline hears who has the key, not that there was no time. */
UNIT_WITH(test_router__a_wait_to_the_deadline_ends_with_the_refusal, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 5000);
    bed_run(bed, 5000);
    check_refused(bed, call);
}

UNIT_WITH(test_router__what_is_not_sent_again_was_refused, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 700);
    bed_orphan(bed);
    waiters_changed_all(router_waiters(bed->router), bed->index);
    bed_run(bed, 700);
    check_refused(bed, call);
    assert_int_equal(bed_stats(bed).waiting, 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__what_is_sent_again_may_have_been_done, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 700);
    bed_release(bed, "k", "holder");
    bed_run(bed, 4999);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_run(bed, 1);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed->sendings[bed->sending_count - 1].kind, OP_KIND_SETTLE);
    bed_settle_all(bed);
    assert_null(bed_holder(bed, "k").base);
    assert_true(router_idle(bed->router));
}

/* Whoever was asked did not lead, and nobody does. */
UNIT_WITH(test_router__what_was_sent_in_vain_ends_with_the_wait, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 1000);
    bed_run(bed, 900);
    bed_release(bed, "k", "holder");
    uint32_t again = bed->sending_count - 1;
    bed_orphan(bed);
    bed_refuse(bed, again, STATUS_NOT_LEADER);
    bed_run(bed, 99);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_run(bed, 1);
    check_refused(bed, call);
    assert_true(router_idle(bed->router));
}

/* Frees "k", and lets the leader refuse each further attempt of its waiter as BUSY for 2 s. */
static void stay_busy(struct bed *bed)
{
    bed_release(bed, "k", "holder");
    uint32_t next = bed->sending_count - 1;
    for (unsigned ms = 0; ms < 2000; ms++) {
        bed_run(bed, 1);
        while (next < bed->sending_count) {
            bed_refuse(bed, next++, STATUS_BUSY);
        }
    }
}

UNIT_WITH(test_router__a_wait_that_ends_at_a_busy_leader_was_refused, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 1500);
    stay_busy(bed);
    check_refused(bed, call);
}

/* A refusal would tell the caller that its wait is over. */
UNIT_WITH(test_router__a_wait_that_gives_way_to_renewals_fails, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 4000);
    stay_busy(bed);
    for (unsigned i = 0; i <= UNCONFIRMED_MAX; i++) {
        uint32_t sent = bed->sending_count;
        bed_renew(bed, "l", "x", 5000);
        while (sent < bed->sending_count) {
            bed_serve(bed, sent++);
        }
    }
    assert_int_equal(bed->calls[call].replies, 1);
    assert_int_equal(bed->calls[call].status, STATUS_BUSY);
}

UNIT_WITH(test_router__a_wait_whose_attempt_fails_reports_that, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = bed_await(bed, "k", "a", 4000);
    bed_release(bed, "k", "holder");
    bed_answer(bed, bed->sending_count - 1, OP_KIND_CLAIM, STATUS_VOID);
    assert_int_equal(bed->calls[call].status, STATUS_VOID);
}

UNIT_WITH(test_router__who_is_gone_keeps_nobody_waiting, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t gone = bed_await(bed, "k", "a", 4000);
    uint32_t asking = bed_await(bed, "k", "b", 4000);
    uint32_t last = bed_await(bed, "k", "c", 4000);
    bed_abandon(bed, gone);
    bed_release(bed, "k", "holder");
    bed_abandon(bed, asking); /* its submission is under way, and is settled before c asks */
    bed_settle_all(bed);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[last].outcome, OUTCOME_KIND_GRANTED);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__waiting_takes_no_numbers, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    char owner[16];
    for (unsigned i = 0; i < 2 * UNCONFIRMED_MAX; i++) {
        (void)snprintf(owner, sizeof owner, "o%u", i);
        bed_await(bed, "k", owner, 4000);
    }
    uint32_t other = bed_take(bed, "l", "x", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[other].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(bed_stats(bed).live, 2 * UNCONFIRMED_MAX);
}

UNIT_WITH(test_router__a_node_that_closes_lets_nobody_wait, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t parked = bed_await(bed, "k", "a", 4000);
    uint32_t asking = bed_claim_waiting(bed, "k", "b", 4000, 5000);
    router_close(bed->router);
    bed_turn(bed);
    assert_int_equal(bed->calls[parked].status, STATUS_CLOSING); /* another node may wait on */
    assert_int_equal(bed->calls[asking].replies, 0);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[asking].status, STATUS_CLOSING);
    assert_true(router_idle(bed->router));
}
