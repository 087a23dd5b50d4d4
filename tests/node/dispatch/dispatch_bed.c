/* See the header. What goes wrong here fails the case that called. */
#include "tests/node/dispatch/dispatch_bed.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

static void copy(char *out, struct slice text)
{
    (void)snprintf(out, 16, "%.*s", (int)text.len, (const char *)text.base);
}

static void on_done(struct dispatch_call *dispatch, const struct proto_reply *reply)
{
    struct bed_call *call = dispatch->ctx;
    call->node->worked_ns += call->cost_ns;
    call->replies++;
    call->replied_ns = call->node->sim->clock.now_ns;
    call->status = reply->status;
    if (reply->detail.len > 0) {
        (void)snprintf(call->detail, sizeof call->detail, "%.*s", (int)reply->detail.len,
                       (const char *)reply->detail.base);
    }
    call->count = reply->count;
    call->waited_ms = reply->waited_ms;
    call->stale = reply->stale;
    call->more = reply->more;
    call->outcome_count = reply->outcome_count;
    for (uint32_t i = 0; i < reply->outcome_count; i++) {
        call->renewed += reply->outcomes[i].outcome.kind == OUTCOME_KIND_RENEWED ? 1 : 0;
    }
    if (reply->outcome_count > 0) {
        call->outcome = reply->outcomes[0].outcome.kind;
        call->last_outcome = reply->outcomes[reply->outcome_count - 1].outcome.kind;
        call->token = reply->outcomes[0].outcome.token;
    }
    call->clock_ms = reply->clock_ms;
    call->expiry_ms = reply->lease_count > 0 ? reply->leases[0].expiry_ms : 0;
    call->lease_count = reply->lease_count;
    for (uint32_t i = 0; i < reply->lease_count && i < BED_SHOWN_MAX; i++) {
        copy(call->shown[i].key, reply->leases[i].key);
        copy(call->shown[i].owner, reply->leases[i].owner);
    }
}

int bed_set_up(void **state)
{
    struct sim_config config = {.seed = 11, .nodes = 4, .keys = 1};
    struct sim *sim = sim_create(&config);
    assert_string_equal(sim->failure, "");
    bed_run(sim, 1000);
    assert_non_null(bed_leader(sim));
    *state = sim;
    return 0;
}

int bed_tear_down(void **state)
{
    sim_destroy(*state);
    return 0;
}

void bed_run(struct sim *sim, uint64_t ms)
{
    uint64_t end_ns = sim->clock.now_ns + ms * SIM_MS;
    while (fake_clock_step(&sim->clock, end_ns)) {
        assert_string_equal(sim->failure, "");
    }
}

struct sim_node *bed_leader(struct sim *sim)
{
    struct sim_node *found = nullptr;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node->replica != nullptr && !node->paused && node->view.serving &&
            (found == nullptr || node->view.term > found->view.term)) {
            found = node;
        }
    }
    return found;
}

struct sim_node *bed_follower(struct sim *sim)
{
    struct sim_node *leader = bed_leader(sim);
    return leader == &sim->nodes[0] ? &sim->nodes[1] : &sim->nodes[0];
}

void bed_hold_up(struct sim *sim, const struct sim_node *but)
{
    for (unsigned i = 0; i < 3; i++) {
        if (&sim->nodes[i] != but) {
            sim_pause(&sim->nodes[i]);
        }
    }
}

void bed_let_go(struct sim *sim)
{
    for (unsigned i = 0; i < 3; i++) {
        if (sim->nodes[i].paused) {
            sim_resume(&sim->nodes[i]);
        }
    }
}

struct bed_call bed_call_of(enum proto_method method, const char *key, const char *owner)
{
    struct bed_call call = {
        .asked = {.method = method, .op = {.ns = slice_text("default")}},
        .item = {.key = slice_text(key)},
    };
    if (owner != nullptr) {
        call.asked.op.kind = proto_method_op(method);
        call.asked.op.owner = slice_text(owner);
        call.asked.op.ttl_ms = method == PROTO_METHOD_RELEASE ? 0 : 60000;
    }
    return call;
}

enum status bed_try(struct bed_call *call, struct sim_node *node, uint64_t deadline_ms)
{
    uint64_t now_ns = node->sim->clock.now_ns;
    call->node = node;
    if (call->item.key.base != nullptr) {
        call->asked.op.keys = &call->item;
        call->asked.op.key_count = 1;
    }
    call->dispatch = (struct dispatch_call){
        .request = &call->asked,
        .deadline_ns = now_ns + deadline_ms * SIM_MS,
        .on_done = on_done,
        .ctx = call,
    };
    return dispatch_submit(node->dispatch, &call->dispatch, now_ns);
}

void bed_submit(struct bed_call *call, struct sim_node *node, uint64_t deadline_ms)
{
    assert_int_equal(bed_try(call, node, deadline_ms), STATUS_OK);
    assert_int_equal(call->replies, 0);
    sim_turn_soon(node);
}

void bed_finish(struct bed_call *call)
{
    struct sim *sim = call->node->sim;
    uint64_t latest_ns = call->dispatch.deadline_ns + 100 * SIM_MS;
    while (call->replies == 0 && fake_clock_step(&sim->clock, latest_ns)) {
    }
    assert_int_equal(call->replies, 1);
    if (!call->keep) {
        dispatch_delivered(call->node->dispatch, &call->dispatch, true, sim->clock.now_ns);
        sim_turn_soon(call->node);
    }
}

struct bed_call bed_ask(struct sim_node *node, enum proto_method method, const char *key,
                        const char *owner)
{
    struct bed_call call = bed_call_of(method, key, owner);
    bed_submit(&call, node, 5000);
    bed_finish(&call);
    return call;
}
