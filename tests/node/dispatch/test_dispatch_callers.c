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

static bool still_waits(const struct dispatch_call *)
{
    return true;
}

/* The owner takes the key at `taker`. After `pause_ms` it releases the key at `node`, with a
 * position from before the take. */
static enum status release_after_take(struct sim *sim, struct sim_node *taker, uint64_t pause_ms,
                                      struct sim_node *node, bool waits)
{
    bed_run(sim, 2100); /* until the spare has heard of all earlier writes */
    assert_int_equal(bed_ask(taker, PROTO_METHOD_TAKE, "k", "me").status, STATUS_OK);
    bed_run(sim, pause_ms);
    struct bed_call call = bed_call_of(PROTO_METHOD_RELEASE, "k", "me");
    call.asked.op.remote = call.asked.op.ordered = true;
    bed_submit(&call, node, 5000);
    call.dispatch.caller_group = CALLER_GROUP_NO_TOKEN;
    call.dispatch.client_waits = waits ? still_waits : nullptr;
    bed_finish(&call);
    return call.status;
}

UNIT_WITH(test_dispatch__a_prompt_write_passes_only_what_its_node_knew_of, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *spare = prepared_spare(sim);
    struct sim_node *leader = bed_leader(sim);
    assert_int_equal(release_after_take(sim, spare, 0, spare, true), STATUS_OK);
    assert_int_equal(release_after_take(sim, spare, 0, leader, true), STATUS_OK);
    assert_int_equal(release_after_take(sim, leader, 2000, spare, true), STATUS_OK);
    assert_int_equal(release_after_take(sim, leader, 0, spare, true), STATUS_OVERTAKEN);
    assert_int_equal(release_after_take(sim, spare, 0, spare, false), STATUS_OVERTAKEN);
    assert_int_equal(release_after_take(sim, leader, 0, leader, false), STATUS_OVERTAKEN);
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
    assert_string_equal(bed_ask(spare, PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner, "");
}
