/* Calls that got no answer in time, or whose caller was gone before it: what they are told is true,
 * and no lease is left of them. */
#include "node/dispatch/dispatch.h"

#include "fsm/fsm.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

/* The call is UNKNOWN while the leader is silent, and nothing of it is left afterwards. */
UNIT_WITH(test_dispatch__unknown_is_settled_by_the_next_leader, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *old = bed_leader(sim);
    struct sim_node *follower = bed_follower(sim);
    (void)bed_ask(follower, PROTO_METHOD_TAKE, "warm", "me");
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    sim_pause(old); /* before it can answer */
    bed_submit(&call, follower, 100);
    bed_run(sim, 50);
    assert_false(dispatch_is_undone(&call.dispatch)); /* so it is never DENIED */
    bed_finish(&call);
    assert_int_equal(call.status, STATUS_UNKNOWN);
    assert_int_equal(call.replied_ns, call.dispatch.deadline_ns);
    struct dispatch_stats stats;
    dispatch_stats(follower->dispatch, &stats);
    assert_int_equal(stats.settling, 1);
    /* Its owner's next call and a read of the key come after the settle. */
    struct bed_call owner = bed_ask(follower, PROTO_METHOD_OWNER, "k", nullptr);
    assert_int_equal(owner.status, STATUS_OK);
    assert_string_equal(owner.shown[0].owner, "");
    assert_ptr_not_equal(bed_leader(sim), old);
    assert_int_equal(bed_ask(follower, PROTO_METHOD_CLAIM, "k", "me").outcome,
                     OUTCOME_KIND_GRANTED);
    dispatch_stats(follower->dispatch, &stats);
    assert_int_equal(stats.settling, 0);
}

/* The leader checks a forward's policy, so a node that pauses often needs no round trip for it. */
UNIT_WITH(test_dispatch__after_a_stall_a_write_is_sent_at_once, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *follower = bed_follower(sim);
    struct bed_call warm = bed_ask(follower, PROTO_METHOD_TAKE, "warm", "me");
    sim_pause(bed_leader(sim));
    dispatch_stalled(follower->dispatch, 600 * NS_PER_MS, 600 * NS_PER_MS, warm.replied_ns);
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, follower, 10000);
    bed_run(sim, 50);
    assert_false(dispatch_is_undone(&call.dispatch));
    bed_finish(&call);
    assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
}

/* Nothing remembers the key: no command on it was ever carried out. */
static void assert_never_granted(const struct sim_node *node, const char *key)
{
    struct tombstone_view tombstone;
    struct lease_view lease;
    const struct fsm *fsm = replica_fsm(node->replica);
    assert_false(fsm_query_tombstone(fsm, slice_text("default"), slice_text(key), &tombstone));
    assert_false(
        fsm_query_owner(fsm, slice_text("default"), slice_text(key), fsm_clock_ms(fsm), &lease));
}

UNIT_WITH(test_dispatch__what_waited_for_its_entry_at_the_deadline_was_not_done,
          bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    (void)bed_ask(leader, PROTO_METHOD_TAKE, "warm", "me");
    bed_hold_up(sim, leader);
    struct bed_call ahead = bed_call_of(PROTO_METHOD_TAKE, "ahead", "a");
    bed_submit(&ahead, leader, 5000);
    bed_run(sim, 10);
    struct bed_call late = bed_call_of(PROTO_METHOD_TAKE, "late", "b");
    bed_submit(&late, leader, 100);
    bed_finish(&late);
    assert_int_equal(status_api_error(late.status), API_ERROR_UNAVAILABLE);
    assert_int_equal(late.replied_ns, late.dispatch.deadline_ns);
    struct dispatch_stats stats;
    dispatch_stats(leader->dispatch, &stats);
    assert_int_equal(stats.settles, 0);
    bed_let_go(sim);
    bed_finish(&ahead);
    assert_int_equal(ahead.outcome, OUTCOME_KIND_GRANTED);
    bed_run(sim, 1000);
    assert_never_granted(leader, "late");
}

/* A forward has the time that was left when it was received, also while it waits here. */
UNIT_WITH(test_dispatch__a_forward_past_its_deadline_is_not_submitted, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *spare = &sim->nodes[BED_SPARE];
    (void)bed_ask(spare, PROTO_METHOD_TAKE, "warm", "me");
    bed_hold_up(sim, leader);
    struct bed_call ahead = bed_call_of(PROTO_METHOD_TAKE, "ahead", "a");
    bed_submit(&ahead, leader, 5000);
    bed_run(sim, 10);
    struct bed_call late = bed_call_of(PROTO_METHOD_TAKE, "late", "b");
    bed_submit(&late, spare, 100);
    struct bed_call patient = bed_call_of(PROTO_METHOD_TAKE, "patient", "c");
    bed_submit(&patient, spare, 5000);
    bed_finish(&late);
    assert_int_equal(late.status, STATUS_UNKNOWN); /* it was sent, and nobody answered */
    bed_run(sim, 100);
    bed_let_go(sim);
    bed_finish(&ahead);
    bed_finish(&patient);
    assert_int_equal(ahead.outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(patient.outcome, OUTCOME_KIND_GRANTED);
    bed_run(sim, 1000);
    assert_never_granted(leader, "late");
    struct dispatch_stats stats;
    dispatch_stats(spare->dispatch, &stats);
    assert_int_equal(stats.settling, 0);
}

UNIT_WITH(test_dispatch__nothing_is_forwarded_behind_what_waits, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    (void)bed_ask(node, PROTO_METHOD_TAKE, "warm", "me");
    struct dispatch_stats before;
    struct dispatch_stats after;
    dispatch_stats(node->dispatch, &before);
    node->crowded = true;
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, node, 100);
    bed_finish(&call);
    assert_int_equal(status_api_error(call.status), API_ERROR_UNAVAILABLE);
    dispatch_stats(node->dispatch, &after);
    assert_int_equal(after.forwards_sent, before.forwards_sent);
    assert_int_equal(after.settles, 0);
    node->crowded = false;
    assert_int_equal(bed_ask(node, PROTO_METHOD_CLAIM, "k", "you").outcome, OUTCOME_KIND_GRANTED);
}

/* Forwards that waited while the leader was paused are not done: their caller is long gone. */
UNIT_WITH(test_dispatch__a_forward_that_waited_in_a_stall_is_not_done, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *follower = bed_follower(sim);
    (void)bed_ask(follower, PROTO_METHOD_TAKE, "warm", "me");
    struct dispatch_stats before;
    dispatch_stats(leader->dispatch, &before);
    /* All are paused but one, so that nobody else is elected meanwhile. */
    bed_hold_up(sim, follower);
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, follower, 600);
    bed_finish(&call);
    assert_int_equal(call.status, STATUS_UNKNOWN);
    bed_let_go(sim);
    bed_run(sim, 20);
    struct dispatch_stats after;
    dispatch_stats(leader->dispatch, &after);
    assert_true(after.forwards_refused > before.forwards_refused);
    bed_run(sim, 3000);
    assert_string_equal(bed_ask(follower, PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner, "");
}

UNIT_WITH(test_dispatch__a_grant_that_reached_nobody_is_taken_back, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *nodes[3] = {bed_leader(sim), bed_follower(sim), &sim->nodes[BED_SPARE]};
    for (unsigned i = 0; i < 3; i++) {
        struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
        call.keep = true;
        bed_submit(&call, nodes[i], 1000);
        bed_finish(&call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
        dispatch_delivered(nodes[i]->dispatch, &call.dispatch, false, sim->clock.now_ns);
        sim_turn_soon(nodes[i]);
        assert_string_equal(bed_ask(nodes[i], PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner, "");
    }
}

UNIT_WITH(test_dispatch__an_abandoned_call_leaves_no_lease, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    (void)bed_ask(node, PROTO_METHOD_TAKE, "warm", "me");
    for (uint64_t after_us = 0; after_us < 3000; after_us += 100) {
        struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
        call.keep = true;
        bed_submit(&call, node, 1000);
        uint64_t end_ns = sim->clock.now_ns + after_us * 1000;
        while (fake_clock_step(&sim->clock, end_ns)) {
        }
        if (call.replies == 0) {
            dispatch_abandon(node->dispatch, &call.dispatch, sim->clock.now_ns);
        } else {
            dispatch_delivered(node->dispatch, &call.dispatch, false, sim->clock.now_ns);
        }
        sim_turn_soon(node);
        assert_string_equal(bed_ask(node, PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner, "");
        assert_int_equal(call.replies <= 1, 1);
    }
}
