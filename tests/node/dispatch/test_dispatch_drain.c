/* A node that is to stop takes nothing new, and waits for what is under way, but not for ever. */
#include "node/dispatch/dispatch.h"

#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

static void on_drained(void *ctx)
{
    (*(unsigned *)ctx)++;
}

UNIT_WITH(test_dispatch__drain_waits_for_what_is_under_way, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, node, 1000);
    unsigned drained = 0;
    dispatch_drain(node->dispatch, sim->clock.now_ns + 5000 * SIM_MS, on_drained, &drained);
    struct bed_call late = bed_call_of(PROTO_METHOD_OWNER, "k", nullptr);
    assert_int_equal(bed_try(&late, node, 1000), STATUS_CLOSING);
    assert_int_equal(drained, 0);
    bed_finish(&call);
    assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    bed_run(sim, 10);
    assert_int_equal(drained, 1);
}

UNIT_WITH(test_dispatch__drain_ends_at_its_deadline, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    bed_hold_up(sim, node);
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, node, 60000);
    unsigned drained = 0;
    uint64_t deadline_ns = sim->clock.now_ns + 200 * SIM_MS;
    dispatch_drain(node->dispatch, deadline_ns, on_drained, &drained);
    bed_run(sim, 199);
    assert_int_equal(drained, 0);
    bed_run(sim, 2);
    assert_int_equal(drained, 1);
    assert_int_equal(call.replies, 1);
    assert_int_not_equal(status_api_error(call.status), API_ERROR_NONE);
    dispatch_delivered(node->dispatch, &call.dispatch, true, sim->clock.now_ns);
}
