/* What callers get from each kind of node while all is well: leader, follower and spare answer
 * alike, and idle nodes say next to nothing. */
#include "node/dispatch/dispatch.h"

#include <stdio.h>
#include <stdlib.h>

#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

static uint64_t leases_seen_by(struct sim_node *node)
{
    struct bed_call count = {
        .asked = {.method = PROTO_METHOD_COUNT, .op = {.ns = slice_text("default")}}};
    bed_submit(&count, node, 1000);
    bed_finish(&count);
    return count.count;
}

UNIT_WITH(test_dispatch__every_kind_of_node_serves, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *nodes[3] = {bed_leader(sim), bed_follower(sim), &sim->nodes[BED_SPARE]};
    const char *keys[3] = {"a", "b", "c"};
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(bed_ask(nodes[i], PROTO_METHOD_TAKE, keys[i], "me").outcome,
                         OUTCOME_KIND_GRANTED);
        assert_int_equal(bed_ask(nodes[(i + 1) % 3], PROTO_METHOD_CLAIM, keys[i], "you").outcome,
                         OUTCOME_KIND_HELD);
    }
    for (unsigned i = 0; i < 3; i++) {
        struct bed_call owner = bed_ask(nodes[i], PROTO_METHOD_OWNER, "b", nullptr);
        assert_int_equal(owner.status, STATUS_OK);
        assert_string_equal(owner.shown[0].owner, "me");
        struct bed_call nobody = bed_ask(nodes[i], PROTO_METHOD_OWNER, "x", nullptr);
        assert_string_equal(nobody.shown[0].key, "");

        assert_int_equal(leases_seen_by(nodes[i]), 3);
        struct bed_call page = {.asked = {.method = PROTO_METHOD_LIST,
                                          .op = {.ns = slice_text("default")},
                                          .limit = 2}};
        bed_submit(&page, nodes[i], 1000);
        bed_finish(&page);
        assert_int_equal(page.lease_count, 2);
        assert_true(page.more);
        assert_string_equal(page.shown[1].key, "b");
        struct bed_call stale = {.asked = {.method = PROTO_METHOD_COUNT,
                                           .op = {.ns = slice_text("default")},
                                           .stale = true}};
        bed_submit(&stale, nodes[i], 1000);
        bed_finish(&stale);
        assert_true(stale.stale);
    }
}

UNIT_WITH(test_dispatch__10000_keys_in_one_call, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct key_item *items = calloc(KEYS_MAX, sizeof *items);
    char(*names)[16] = calloc(KEYS_MAX, sizeof *names);
    assert_true(items != nullptr && names != nullptr);
    for (unsigned i = 0; i < KEYS_MAX; i++) {
        (void)snprintf(names[i], sizeof names[i], "sandbox-%06u", i);
        items[i].key = slice_text(names[i]);
    }
    for (unsigned round = 0; round < 4; round++) {
        struct bed_call call = {.asked = {.method = PROTO_METHOD_CLAIM,
                                          .op = {.kind = OP_KIND_CLAIM,
                                                 .ns = slice_text("default"),
                                                 .owner = slice_text("me"),
                                                 .ttl_ms = 60000,
                                                 .keys = items,
                                                 .key_count = KEYS_MAX}}};
        if (round > 0) {
            call.asked.method = PROTO_METHOD_RENEW;
            call.asked.op.kind = OP_KIND_RENEW;
        }
        struct sim_node *nodes[4] = {bed_leader(sim), bed_leader(sim), bed_follower(sim),
                                     &sim->nodes[BED_SPARE]};
        bed_submit(&call, nodes[round], 5000);
        bed_finish(&call);
        assert_int_equal(call.status, STATUS_OK);
        assert_int_equal(call.outcome_count, KEYS_MAX);
        assert_int_equal(call.renewed, round == 0 ? 0 : KEYS_MAX);
        assert_int_equal(leases_seen_by(nodes[round]), KEYS_MAX);
    }
    free(items);
    free(names);
}

UNIT_WITH(test_dispatch__t10_a_newcomer_claims_what_has_ended, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct bed_call take = bed_call_of(PROTO_METHOD_TAKE, "k", "me");
    take.asked.op.ttl_ms = 200;
    bed_submit(&take, bed_leader(sim), 1000);
    bed_finish(&take);
    bed_run(sim, 150);
    assert_string_equal(bed_ask(bed_follower(sim), PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner,
                        "me");
    bed_run(sim, 200);
    assert_string_equal(bed_ask(bed_follower(sim), PROTO_METHOD_OWNER, "k", nullptr).shown[0].owner,
                        "");
    assert_int_equal(bed_ask(&sim->nodes[BED_SPARE], PROTO_METHOD_CLAIM, "k", "new").outcome,
                     OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_dispatch__ready_is_said_by_all_and_taken_back, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct dispatch_view view;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        dispatch_view(sim->nodes[i].dispatch, &view);
        assert_true(view.ready);
        assert_int_equal(view.leader_id, bed_leader(sim)->node_id);
    }
    /* Two of three voters are gone: nobody can tell any more. */
    struct sim_node *follower = bed_follower(sim);
    bed_hold_up(sim, follower);
    bed_run(sim, 3000);
    dispatch_view(follower->dispatch, &view);
    assert_false(view.ready);
    dispatch_view(sim->nodes[BED_SPARE].dispatch, &view);
    assert_false(view.ready);
}

UNIT_WITH(test_dispatch__idle_nodes_say_next_to_nothing, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct dispatch_stats before[4];
    uint64_t events = sim->events;
    for (unsigned i = 0; i < 4; i++) {
        dispatch_stats(sim->nodes[i].dispatch, &before[i]);
    }
    bed_run(sim, 10000);
    for (unsigned i = 0; i < 4; i++) {
        struct dispatch_stats after;
        dispatch_stats(sim->nodes[i].dispatch, &after);
        assert_int_equal(after.forwards_sent, before[i].forwards_sent);
        assert_int_equal(after.reads, before[i].reads);
    }
    /* Ticks and heartbeats each 50 ms, and what the spare is told. */
    assert_true(sim->events - events < 10 * 4 * 200);
}
