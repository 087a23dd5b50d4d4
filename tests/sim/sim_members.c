/* Orders (node/membership/reconfig_plan.h) come from the seed, sensible or not: the leader has to
 * refuse what would leave the cluster without a majority, and whatever it accepts must end well. */
#include "tests/sim/sim_members.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "tests/sim/sim.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_limits.h"

#define ORDER_MS_MAX  10000u
#define DESIGN_MS_MAX 5000u

/* The change of settings that a run begins with. */
struct design {
    struct sim_node *node;
    struct dispatch_call call;
    struct proto_request request;
};

/* Of a process that ends by itself. */
struct farewell {
    struct sim_node *node;
    unsigned incarnation;
    bool member; /* it is one still */
};

static void on_designed(struct dispatch_call *call, const struct proto_reply *reply);
static void on_design_delivered(void *arg);
static void on_order_done(struct reconfig_call *order, enum status status, const char *text);
static void check_removed(struct sim_node *node);
static void on_gone(void *arg);

void sim_members_design(struct sim_node *node)
{
    struct design *design = calloc(1, sizeof *design);
    CHECK(design != nullptr);
    unsigned idx = 0;
    CHECK(settings_find(slice_text("replace_after_ms"), &idx));
    design->node = node;
    design->request = (struct proto_request){
        .method = PROTO_METHOD_CLUSTER_SET,
        .op = {.kind = OP_KIND_CONFIGURE,
               .settings = {.replace_after_ms = node->sim->config.replace_after_ms},
               .settings_given = 1u << idx},
    };
    if (node->sim->config.no_standbys) {
        CHECK(settings_find(slice_text("standbys_wanted"), &idx));
        design->request.op.settings_given |= 1u << idx;
    }
    sim_limits_configure(&design->request.op);
    if (node->sim->config.listed > 0) { /* --bootstrap-expect has set the number of voters */
        CHECK(settings_find(slice_text("voters_wanted"), &idx));
        design->request.op.settings = (struct settings){.voters_wanted = node->sim->config.voters};
        design->request.op.settings_given = 1u << idx;
    }
    uint64_t now_ns = sim_local_ns(node);
    design->call = (struct dispatch_call){
        .request = &design->request,
        .deadline_ns = now_ns + DESIGN_MS_MAX * SIM_MS,
        .on_done = on_designed,
        .ctx = design,
    };
    enum status status;
    while ((status = dispatch_submit(node->dispatch, &design->call, sim_local_ns(node))) ==
           STATUS_OVERLOADED) {
        sim_steps(node->sim, 1); /* under small limits, the node's own requests fill its queue */
    }
    CHECK(status == STATUS_OK);
    sim_turn_soon(node);
}

static void on_designed(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct design *design = call->ctx;
    CHECK(reply->status == STATUS_OK);
    sim_at(design->node, design->node->sim->clock.now_ns, on_design_delivered, design);
}

static void on_design_delivered(void *arg)
{
    struct design *design = arg;
    dispatch_delivered(design->node->dispatch, &design->call, true, sim_local_ns(design->node));
    free(design);
}

bool sim_members_designed(const struct sim_node *node)
{
    unsigned asked_ms = node->sim->config.replace_after_ms;
    return asked_ms == 0 || fsm_settings(replica_fsm(node->replica))->replace_after_ms == asked_ms;
}

/* One of the members that the leader has, the dead among them, or nobody at all. */
static uint64_t anybody(struct sim *sim)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    int leader = sim_leader(sim);
    unsigned count = leader < 0 ? 0 : replica_members(sim->nodes[leader].replica, members);
    uint64_t chosen = rng_below(&sim->rng, REPLICA_MEMBERS_MAX);
    return count == 0 ? chosen + 1 : members[chosen % count].id;
}

void sim_members_remove(struct sim_node *leader, uint64_t id)
{
    struct reconfig_call *order = calloc(1, sizeof *order);
    CHECK(order != nullptr);
    order->request =
        (struct reconfig_request){.kind = RECONFIG_KIND_REMOVE, .id = id, .force = true};
    order->deadline_ns = sim_local_ns(leader) + ORDER_MS_MAX * SIM_MS;
    order->on_done = on_order_done;
    order->ctx = leader->sim;
    if (dispatch_reconfigure(leader->dispatch, order) != STATUS_OK) {
        free(order);
        return;
    }
    sim_turn_soon(leader);
}

bool sim_members_order(struct sim *sim)
{
    struct sim_node *node = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
    if (node->replica == nullptr || node->paused || node->stopped) {
        return false;
    }
    struct reconfig_call *order = calloc(1, sizeof *order);
    CHECK(order != nullptr);
    order->request = (struct reconfig_request){
        .kind = (enum reconfig_kind)(RECONFIG_KIND_TRANSFER + rng_below(&sim->rng, 4)),
        .id = anybody(sim),
        .force = rng_chance(&sim->rng, 500),
        .dry_run = rng_chance(&sim->rng, 100),
    };
    order->deadline_ns = sim_local_ns(node) + (1 + rng_below(&sim->rng, ORDER_MS_MAX)) * SIM_MS;
    order->on_done = on_order_done;
    order->ctx = sim;
    if (dispatch_reconfigure(node->dispatch, order) != STATUS_OK) {
        free(order);
        return false;
    }
    sim_note(sim, "order", (uint64_t)order->request.kind, order->request.id);
    sim_turn_soon(node);
    return true;
}

static void on_order_done(struct reconfig_call *order, enum status status, const char *)
{
    struct sim *sim = order->ctx;
    sim_note(sim, "ordered", (uint64_t)order->request.kind, (uint64_t)status);
    free(order);
}

void sim_members_died(struct sim_node *node)
{
    dispatch_end_reconfigs(node->dispatch);
}

void sim_members_ends(struct sim_node *node)
{
    struct dispatch_view view;
    dispatch_view(node->dispatch, &view);
    bool member = !view.removed && !view.left;
    if (!member) {
        check_removed(node);
    }
    struct farewell *farewell = malloc(sizeof *farewell);
    CHECK(farewell != nullptr);
    *farewell = (struct farewell){.node = node, .incarnation = node->incarnation, .member = member};
    fake_clock_schedule(&node->sim->clock, node->sim->clock.now_ns, on_gone, farewell);
}

/* M11: whoever is told so has been removed, as far as the newest leader knows. */
static void check_removed(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct replica_member members[REPLICA_MEMBERS_MAX];
    int leader = sim_leader(sim);
    unsigned count = leader < 0 ? 0 : replica_members(sim->nodes[leader].replica, members);
    for (unsigned i = 0; i < count; i++) {
        if (members[i].id == node->node_id) {
            sim_fail(sim, "M11: node %u was told that it is no member, and is one", node->idx);
        }
    }
}

/* Its machine is used again; whoever is a member is started again. */
static void on_gone(void *arg)
{
    struct farewell farewell = *(struct farewell *)arg;
    free(arg);
    struct sim_node *node = farewell.node;
    if (node->replica == nullptr || node->incarnation != farewell.incarnation) {
        return; /* killed meanwhile; it will be told again */
    }
    sim_note(node->sim, farewell.member ? "ended" : "gone", node->idx, node->node_id);
    node->paused = false;
    sim_kill(node);
    if (!farewell.member) {
        sim_lose_disk(node);
    }
    sim_faults_stopped(node);
}
