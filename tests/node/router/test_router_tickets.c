/* Acquires that wait with a ticket: when the router asks again, and when it withdraws the ticket.
 */
#include "node/router/router.h"

#include <stdio.h>

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

#define RENEWAL_MS 3333u /* a third of the longest TTL of a ticket, rounded down */

static const struct permit seat = {.key = {(const uint8_t *)"seats", 5}, .weight = 1, .limit = 1};

/* A bed where "holder" has "k". */
static struct bed *begin(void **state)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "holder", 5000);
    bed_settle_all(bed);
    return bed;
}

static uint32_t submit(struct bed *bed, const struct proto_request *asked)
{
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, asked, 60000, &call), STATUS_OK);
    return call;
}

/* Submits an acquire of "k", and leaves it unanswered. */
static uint32_t ask(struct bed *bed, const char *owner, uint64_t wait_ms, bool stay)
{
    struct proto_request asked = bed_request(bed, PROTO_METHOD_ACQUIRE, "k", owner);
    asked.wait_ms = wait_ms;
    asked.stay = stay;
    return submit(bed, &asked);
}

static uint32_t queue_up(struct bed *bed, const char *owner, uint64_t wait_ms, bool stay)
{
    uint32_t call = ask(bed, owner, wait_ms, stay);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].replies, 0);
    return call;
}

static uint32_t ask_for_seat(struct bed *bed, enum proto_method method, const char *owner,
                             uint64_t wait_ms)
{
    struct proto_request asked = bed_request(bed, method, owner, owner);
    asked.wait_ms = wait_ms;
    asked.op.permits = &seat;
    asked.op.permit_count = 1;
    uint32_t call = submit(bed, &asked);
    bed_settle_all(bed);
    return call;
}

static uint64_t tickets(const struct bed *bed)
{
    struct fsm_stats stats;
    fsm_stats(bed->fsm, &stats);
    return stats.tickets;
}

static enum op_kind last_sent(const struct bed *bed)
{
    return bed->sendings[bed->sending_count - 1].kind;
}

UNIT_WITH(test_router__a_handover_is_two_commands_among_a_thousand_waiters, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t first = bed->call_count;
    for (unsigned i = 0; i < 1000; i++) {
        char owner[16];
        (void)snprintf(owner, sizeof owner, "w%u", 1000 - i);
        queue_up(bed, owner, 50000, false);
    }
    const char *holder = "holder";
    for (uint32_t call = first; call < first + 1000; call++) {
        uint32_t sent = bed->sending_count;
        bed_release(bed, "k", holder);
        bed_settle_all(bed); /* no time passes, so no timer helps */
        assert_int_equal(bed->sending_count, sent + 2);
        assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
        holder = bed->calls[call].owner_text;
    }
    assert_int_equal(bed_stats(bed).withdrawals, 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_renewal_makes_up_for_a_lost_wakeup, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = queue_up(bed, "a", 50000, false);
    bed->wakeups_lost = true;
    bed_release(bed, "k", "holder");
    bed_run(bed, RENEWAL_MS);
    assert_int_equal(last_sent(bed), OP_KIND_RELEASE);
    bed_run(bed, 1);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(bed->calls[call].waited_ms, RENEWAL_MS);
}

UNIT_WITH(test_router__a_wakeup_may_arrive_before_its_refusal, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = ask(bed, "a", 50000, false);
    uint32_t refused = bed->sending_count - 1;
    bed_apply(bed, refused);
    bed_release(bed, "k", "holder");
    bed_reply(bed, refused);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_router__a_snapshot_wakes_every_ticket_once, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 50000, false);
    queue_up(bed, "b", 50000, false);
    uint32_t sent = bed->sending_count;
    waiters_changed_all(router_waiters(bed->router), bed->index + 1000);
    bed_turn(bed);
    bed_settle_all(bed);
    assert_int_equal(bed->sending_count, sent + 2);
}

/* It could be in flight at the deadline, and the caller would get UNKNOWN for a refusal. */
UNIT_WITH(test_router__no_ticket_is_renewed_just_before_the_wait_ends, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = queue_up(bed, "a", RENEWAL_MS + 2, true);
    uint32_t sent = bed->sending_count;
    bed_run(bed, RENEWAL_MS + 2);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_HELD);
    assert_int_equal(bed->sending_count, sent);
}

UNIT_WITH(test_router__a_withdrawal_holds_back_only_what_it_could_harm, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = queue_up(bed, "a", 700, false);
    bed_run(bed, 700);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_HELD);
    uint32_t withdrawal = bed->sending_count - 1;
    assert_int_equal(last_sent(bed), OP_KIND_WITHDRAW);
    ask(bed, "a", 700, false);
    struct proto_request describe = bed_request(bed, PROTO_METHOD_DESCRIBE, "k", nullptr);
    submit(bed, &describe);
    assert_int_equal(last_sent(bed), OP_KIND_WITHDRAW);
    assert_int_equal(bed->reads_asked_here, 0);
    bed_renew(bed, "other", "a", 5000);
    assert_int_equal(last_sent(bed), OP_KIND_RENEW);

    bed_serve(bed, withdrawal);
    assert_int_equal(tickets(bed), 0);
    assert_int_equal(last_sent(bed), OP_KIND_ACQUIRE);
    assert_int_equal(bed->reads_asked_here, 1);
}

UNIT_WITH(test_router__a_ticket_stays_only_if_the_reply_arrives, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    bed->keep_replies = true;
    uint32_t reached = queue_up(bed, "a", 700, true);
    uint32_t lost = queue_up(bed, "b", 700, true);
    bed_run(bed, 700);
    bed_deliver(bed, reached, true);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 2);
    bed_deliver(bed, lost, false);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 1);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_caller_that_hangs_up_before_its_next_wait_is_sent_loses_its_ticket,
          bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 700, true);
    bed_run(bed, 700);
    assert_int_equal(tickets(bed), 1);
    router_hold_commands(bed->router, true);
    uint32_t next = ask(bed, "a", 700, true);
    router_hold_commands(bed->router, false);
    bed_abandon(bed, next);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 0);
}

/* Otherwise the late submission would write the ticket again. */
UNIT_WITH(test_router__a_submission_in_flight_is_settled_before_the_withdrawal, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = ask(bed, "a", 50000, true);
    uint32_t submission = bed->sending_count - 1;
    bed_abandon(bed, call);
    assert_int_equal(bed->sending_count, submission + 2);
    assert_int_equal(last_sent(bed), OP_KIND_SETTLE);
    bed_apply(bed, submission);
    assert_int_equal(tickets(bed), 1);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_grant_that_reaches_nobody_leaks_no_permit, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    bed->keep_replies = true;
    uint32_t gone = ask_for_seat(bed, PROTO_METHOD_ACQUIRE, "a", 50000);
    uint32_t next = ask_for_seat(bed, PROTO_METHOD_ACQUIRE, "b", 50000);
    assert_int_equal(bed->calls[next].replies, 0);
    bed_deliver(bed, gone, false);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[next].outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_router__a_ticket_stays_while_another_call_waits_with_it, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t first = queue_up(bed, "a", 50000, false);
    uint32_t second = queue_up(bed, "a", 50000, false);
    bed_abandon(bed, first);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 1);
    bed_abandon(bed, second);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 0);
}

UNIT_WITH(test_router__an_heir_that_is_never_sent_withdraws_the_ticket, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t first = queue_up(bed, "a", 50000, false);
    router_hold_commands(bed->router, true);
    uint32_t heir = ask(bed, "a", 50000, false);
    bed_abandon(bed, first);
    bed_run(bed, 60000);
    assert_int_equal(bed->calls[heir].status, STATUS_DEADLINE);
    router_hold_commands(bed->router, false);
    bed_turn(bed);
    assert_int_equal(last_sent(bed), OP_KIND_WITHDRAW);
}

UNIT_WITH(test_router__an_heir_withdraws_a_ticket_that_is_newer_than_its_grant, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    bed_release(bed, "k", "holder");
    uint32_t heir = ask(bed, "a", 50000, true);
    uint32_t grant = bed->sending_count - 1;
    bed_apply(bed, grant);
    bed_take(bed, "k", "rival", 5000);
    bed_serve(bed, bed->sending_count - 1);
    uint32_t given_up = ask(bed, "a", 50000, false);
    bed_apply(bed, bed->sending_count - 1);
    assert_int_equal(tickets(bed), 1);
    bed_abandon(bed, given_up);
    bed_reply(bed, grant);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[heir].outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(tickets(bed), 0);
}

UNIT_WITH(test_router__a_caller_that_hangs_up_while_the_leader_is_busy_loses_its_ticket, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 700, true);
    bed_run(bed, 700);
    uint32_t next = ask(bed, "a", 700, true);
    bed_refuse(bed, bed->sending_count - 1, STATUS_BUSY);
    assert_int_equal(tickets(bed), 1);
    bed_abandon(bed, next);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 0);
}

UNIT_WITH(test_router__a_closing_node_withdraws_the_tickets_that_do_not_stay, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t leaves = queue_up(bed, "a", 50000, false);
    uint32_t stays = queue_up(bed, "b", 50000, true);
    router_close(bed->router);
    bed_turn(bed);
    assert_int_equal(bed->calls[leaves].status, STATUS_CLOSING);
    assert_int_equal(bed->calls[stays].status, STATUS_CLOSING);
    assert_false(router_idle(bed->router));
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 1);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__an_owner_does_not_wait_for_its_own_lease, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    ask_for_seat(bed, PROTO_METHOD_CLAIM, "a", 0);
    bed_take(bed, "b", "b", 5000);
    bed_settle_all(bed);
    uint32_t call = ask_for_seat(bed, PROTO_METHOD_ACQUIRE, "b", 50000);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_FULL);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__only_an_acquire_waits_full_out, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    ask_for_seat(bed, PROTO_METHOD_CLAIM, "a", 0);
    uint32_t claim = ask_for_seat(bed, PROTO_METHOD_CLAIM, "b", 700);
    uint32_t acquire = ask_for_seat(bed, PROTO_METHOD_ACQUIRE, "c", 700);
    assert_int_equal(bed->calls[claim].outcome, OUTCOME_KIND_FULL);
    assert_int_equal(bed->calls[acquire].replies, 0);
    bed_run(bed, 700);
    assert_int_equal(bed->calls[acquire].outcome, OUTCOME_KIND_FULL);
    assert_string_equal(bed->calls[acquire].blocked, "seats");
}

UNIT_WITH(test_router__the_end_of_the_last_permit_wakes_a_plain_waiter, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    ask_for_seat(bed, PROTO_METHOD_CLAIM, "a", 0);
    uint32_t call = bed_await(bed, "seats", "b", 4000);
    bed_release(bed, "a", "a");
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_GRANTED);
}

/* Submits an acquire of "k" as HTTP does, from a caller that has seen the whole log. */
static uint32_t ask_ordered(struct bed *bed, const char *owner)
{
    struct proto_request asked = bed_request(bed, PROTO_METHOD_ACQUIRE, "k", owner);
    asked.wait_ms = 50000;
    asked.op.remote = asked.op.ordered = true;
    asked.op.seen = (struct position){.index = bed->index, .place = POSITION_PLACE_END};
    return submit(bed, &asked);
}

UNIT_WITH(test_router__an_ordered_wait_does_not_overtake_itself, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t call = ask_ordered(bed, "a");
    for (unsigned i = 0; i < 3; i++) {
        bed_settle_all(bed);
        bed_run(bed, RENEWAL_MS + 1);
    }
    assert_int_equal(bed->calls[call].replies, 0);
    uint32_t renewal = bed->sending_count - 1;
    assert_int_equal(last_sent(bed), OP_KIND_ACQUIRE);
    bed_abandon(bed, call); /* before the node knows where that renewal stands in the log */
    bed_serve(bed, renewal);
    assert_int_equal(tickets(bed), 1);
    bed_settle_all(bed);
    assert_int_equal(tickets(bed), 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__an_ordered_wait_that_shares_a_ticket_does_not_pause, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t first = ask_ordered(bed, "a");
    bed_settle_all(bed);
    struct proto_request asked = bed_request(bed, PROTO_METHOD_ACQUIRE, "k", "a");
    asked.wait_ms = 50000;
    asked.op.remote = asked.op.ordered = asked.op.ticket = asked.op.may_share_ticket = true;
    uint32_t second = submit(bed, &asked);
    bed_settle_all(bed);
    bed_abandon(bed, first);
    bed_release(bed, "k", "holder");
    bed_settle_all(bed); /* no time passes */
    assert_int_equal(bed->calls[second].outcome, OUTCOME_KIND_GRANTED);
}

static uint32_t ask_only_new(struct bed *bed, uint64_t wait_ms)
{
    struct proto_request asked = bed_request(bed, PROTO_METHOD_ACQUIRE, "k", "holder");
    asked.wait_ms = wait_ms;
    asked.only_new = true;
    uint32_t call = submit(bed, &asked);
    bed_settle_all(bed);
    return call;
}

UNIT_WITH(test_router__a_new_namesake_waits_for_the_pause, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint64_t longest_ms = 0;
    for (unsigned i = 0; i < 100; i++) {
        uint32_t waiter = ask_only_new(bed, 50000);
        bed_release(bed, "k", "holder");
        uint32_t late = ask_only_new(bed, 0);
        for (unsigned ms = 0; ms < 80 && bed->calls[late].replies == 0; ms++) {
            bed_run(bed, 1);
            bed_settle_all(bed);
        }
        assert_int_equal(bed->calls[waiter].outcome, OUTCOME_KIND_GRANTED);
        assert_int_equal(bed->calls[late].outcome, OUTCOME_KIND_HELD);
        longest_ms = max_u64(longest_ms, bed->calls[waiter].waited_ms);
        bed_run(bed, 1);
    }
    assert_true(longest_ms > 40);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__a_pause_outlives_its_waiter, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    uint32_t waiter = ask_only_new(bed, 50000);
    bed_release(bed, "k", "holder");
    uint32_t late = ask_only_new(bed, 0);
    bed_abandon(bed, waiter);
    bed_run(bed, 80);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[late].outcome, OUTCOME_KIND_GRANTED);
    assert_true(router_idle(bed->router));
}

/* --- behind a heavy tenant */

/* Fills the window with takes, and leaves `count` more waiting. Returns the number of the next
 * sending. */
static uint32_t flood(struct bed *bed, uint32_t count)
{
    while (bed_stats(bed).waiting < count) {
        bed_take(bed, "flood", "tenant", 60000);
    }
    return bed->sending_count;
}

static uint32_t count_sent(const struct bed *bed, enum op_kind kind, uint32_t from, uint32_t len)
{
    uint32_t count = 0;
    for (uint32_t i = from; i < from + len; i++) {
        count += bed->sendings[i].kind == kind;
    }
    return count;
}

UNIT_WITH(test_router__a_tickets_renewal_passes_a_backlog, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 50000, false);
    uint32_t next = flood(bed, 100);
    bed_run(bed, RENEWAL_MS + 1);
    bed_settle_all(bed);
    assert_int_equal(bed->sendings[next].kind, OP_KIND_ACQUIRE);
}

UNIT_WITH(test_router__woken_waiters_pass_a_backlog, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 50000, false);
    bed_await(bed, "k", "b", 4000);
    uint32_t next = flood(bed, 100);
    bed_begin_release(bed, "k", "holder");
    bed_serve(bed, next);
    bed_settle_all(bed);
    assert_int_equal(count_sent(bed, OP_KIND_TAKE, next, 3), 0);
}

UNIT_WITH(test_router__a_full_node_lets_a_client_continue_its_ticket, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 1000, true);
    bed_run(bed, 1000);
    uint32_t next = flood(bed, ROUTER_WAITING_MAX - 1);
    ask(bed, "newcomer", 1000, true);
    ask(bed, "a", 1000, true);
    bed_settle_all(bed);
    assert_int_equal(bed->sendings[next].kind, OP_KIND_ACQUIRE);
    assert_int_equal(count_sent(bed, OP_KIND_ACQUIRE, next, 100), 1);
}

UNIT_WITH(test_router__a_waiter_stays_behind_its_owners_write, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    queue_up(bed, "a", 1000, true);
    bed_run(bed, 1000);
    uint32_t next = flood(bed, 100);
    bed_claim(bed, "k", "a", 60000);
    ask(bed, "a", 1000, true);
    bed_settle_all(bed);
    assert_int_equal(bed->sendings[next + 100].kind, OP_KIND_CLAIM);
    assert_int_equal(bed->sendings[next + 101].kind, OP_KIND_ACQUIRE);
}

static void ask_in_thousands(struct bed *bed)
{
    for (unsigned i = 0; i < 2000; i++) {
        char owner[16];
        (void)snprintf(owner, sizeof owner, "w%u", i);
        ask(bed, owner, 1000, true);
    }
}

UNIT_WITH(test_router__waiters_leave_room_for_renewals_and_new_work, bed_set_up, bed_tear_down)
{
    struct bed *bed = begin(state);
    ask_in_thousands(bed);
    bed_settle_all(bed);
    bed_run(bed, 1000);
    uint32_t first = bed->sending_count;
    uint32_t next = flood(bed, 1000);
    ask_in_thousands(bed);
    for (uint32_t i = first; i < next; i++) {
        bed_serve(bed, i);
    }
    assert_int_equal(count_sent(bed, OP_KIND_TAKE, next, 800), 100);
    bed_renew(bed, "k", "holder", 5000);
    assert_int_equal(last_sent(bed), OP_KIND_RENEW);
}
