/* What the leader checks about the client of a write: its rights, and whether it still waits. */
#include "node/dispatch/revocations.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

/* The spare, ready to forward a write at once. */
static struct sim_node *prepared_spare(struct sim *sim)
{
    struct sim_node *spare = &sim->nodes[BED_SPARE];
    dispatch_expect_ordered_writes(spare->dispatch);
    sim_turn_soon(spare);
    bed_run(sim, 2000);
    return spare;
}

/* Submits a release whose client has seen nothing and waits for 50 ms. */
static void submit_release(struct bed_call *call, struct sim_node *node)
{
    *call = bed_call_of(PROTO_METHOD_RELEASE, "k", "me");
    call->asked.op.remote = call->asked.op.ordered = true;
    bed_submit(call, node, 5000);
    call->dispatch.caller_group = CALLER_GROUP_NO_TOKEN;
    call->dispatch.patient_until_ns = sim_local_ns(node) + 50 * NS_PER_MS;
}

/* The release is held up for `before_ms`, then its owner takes the key, and it is held up for
 * another `after_ms`. */
static enum status delayed_release(struct sim *sim, uint64_t before_ms, uint64_t after_ms)
{
    struct sim_node *spare = prepared_spare(sim);
    struct bed_call call;
    submit_release(&call, spare);
    spare->crowded = true;
    bed_run(sim, before_ms);
    assert_int_equal(bed_ask(bed_leader(sim), PROTO_METHOD_TAKE, "k", "me").status, STATUS_OK);
    bed_run(sim, after_ms);
    spare->crowded = false;
    sim_turn_soon(spare);
    bed_finish(&call);
    return call.status;
}

UNIT_WITH(test_dispatch__only_what_follows_the_clients_patience_overtakes, bed_set_up,
          bed_tear_down)
{
    assert_int_equal(delayed_release(*state, 0, 0), STATUS_OK);
    assert_int_equal(delayed_release(*state, 0, 1000), STATUS_OK);
    assert_int_equal(delayed_release(*state, 51, 0), STATUS_OVERTAKEN);
}

UNIT_WITH(test_dispatch__a_forward_under_an_outdated_policy_is_not_done, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *spare = prepared_spare(sim);
    struct bed_call call = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    bed_submit(&call, spare, 5000);
    call.dispatch.caller_group = CALLER_GROUP_COUNT; /* the leader vouches for no unknown group */
    bed_run(sim, 1000);
    assert_int_equal(call.replies, 0);
    call.dispatch.caller_group = CALLER_GROUP_NO_TOKEN;
    call.dispatch.is_revoked = true;
    bed_finish(&call);
    assert_int_equal(call.status, STATUS_CHANNEL_CLOSED);
    assert_string_equal(bed_ask(spare, PROTO_METHOD_OWNER, "k", NULL).shown[0].owner, "");
}
