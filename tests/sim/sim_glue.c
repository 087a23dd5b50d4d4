/* See the header. */
#include "tests/sim/sim_glue.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "node/cluster/cluster.h"
#include "node/net/tls/session.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_machine.h"
#include "tests/sim/sim_members.h"

#define NAMES_NS    (500 * SIM_MS)  /* as in node/cluster/dns.c */
#define DRAIN_NS    (2000 * SIM_MS) /* as in node/server/node.c */
#define TOKEN_FLOOR 1000000u
#define WHY_LEN     512u

/* Stands in for node/cluster/dns.c. */
struct dns {
    struct context *context;
    struct loop_timer *timer;
    struct dns_callbacks callbacks;
};

static void configure(struct config *config, struct sim_node *sim_node);
static void on_closed(void *ctx);
static void on_founded(void *call, enum status status, const char *detail);
static void on_tick(void *ctx, uint64_t now_ns);
static void on_stop(void *ctx);
static void on_names(void *ctx, uint64_t now_ns);

void sim_glue_open(struct sim_node *sim_node)
{
    struct context *context = calloc(1, sizeof *context);
    CHECK(context != nullptr);
    context->loop = (struct loop *)(void *)sim_node;
    context->links = (struct links *)(void *)sim_node;
    context->log = (struct log *)(void *)sim_node;
    context->replica = sim_node->replica;
    context->dispatch = sim_node->dispatch;
    context->tick = loop_timer_create(context->loop, on_tick, sim_node);
    context->phase = NODE_PHASE_RUNNING;
    context->start_ns = loop_now_ns(context->loop);
    context->stop = on_stop;
    context->owner = sim_node;
    configure(&context->config, sim_node);
    sim_seams_address(sim_node);
    buf_init(&sim_node->question, FRAME_LEN_MAX);
    struct cluster *cluster = cluster_create(context);
    sim_node->self = cluster;
    cluster_load(cluster);
    char why[WHY_LEN];
    const char *event = nullptr;
    CHECK(discovery_open(cluster->discovery, sim_node->address, why) == STATUS_OK);
    CHECK(cluster_open(cluster, &event, why, sizeof why) == STATUS_OK);
    address_book_raise_boot_counter(cluster->book);
    cluster_attach(cluster);
    cluster_start(cluster);
}

/* Whoever is a member knows a name of the others, or is given one when it starts again. Newcomers
 * are, too, where nodes speak in clear; else the join token names members. */
static void configure(struct config *config, struct sim_node *sim_node)
{
    const struct sim *sim = sim_node->sim;
    bool listed = sim_node->idx < sim->config.listed;
    bool joins = sim_node->node_id == 0 && sim->founded && !listed;
    config->ephemeral = sim_is_ephemeral(sim_node);
    config->tls = sim->config.sealed;
    config->join_count = sim_node->node_id != 0 || (joins && !config->tls) ? 1 : 0;
    (void)snprintf(config->name, sizeof config->name, "gateway-%u", sim_node->idx);
    sim_faults_zone(sim_node, config->zone, sizeof config->zone);
    sim_seams_directory(sim_node, config->data, sizeof config->data);
    if (joins && config->tls) {
        (void)snprintf(config->join_file, sizeof config->join_file, "%.64s%s", config->data,
                       SIM_SEAMS_TOKEN);
    }
    if (listed && !sim_node->offline) {
        config->join_count = sim->config.listed;
        config->bootstrap_expect = sim->config.listed;
        (void)snprintf(config->advertise, sizeof config->advertise, "%s", sim_node->address);
        for (unsigned i = 0; i < config->join_count; i++) {
            (void)snprintf(config->join[i], sizeof config->join[i], "%s", sim->nodes[i].address);
        }
    }
}

void sim_glue_closing(struct sim_node *sim_node)
{
    sim_node->self->context->phase = NODE_PHASE_CLOSING;
    sim_node->stopping_ns = 0;
    cluster_abort(sim_node->self);
    cluster_close(sim_node->self, on_closed, nullptr);
}

/* Every part has closed at once, which cluster_destroy() checks. */
static void on_closed(void *)
{
}

void sim_glue_close(struct sim_node *sim_node)
{
    struct context *context = sim_node->self->context;
    cluster_destroy(sim_node->self);
    sim_node->self = nullptr;
    loop_timer_destroy(context->tick);
    free(context);
    tls_destroy(sim_node->tls);
    sim_node->tls = nullptr;
    buf_deinit(&sim_node->question);
}

void sim_glue_found(struct sim_node *sim_node)
{
    const struct proto_request request = {
        .method = PROTO_METHOD_CLUSTER_INIT,
        .has_token_floor = true,
        .token_floor = TOKEN_FLOOR,
        .voters_wanted = sim_node->sim->config.voters,
    };
    const char *detail = "";
    CHECK(bootstrap_init_cluster(sim_node->self->bootstrap, &request, &detail, on_founded,
                                 sim_node->sim) == STATUS_OK);
    sim_node->sim->founded = true;
}

static void on_founded(void *call, enum status status, const char *)
{
    sim_note(call, "founded", (uint64_t)status, 0);
}

void sim_glue_on_view(struct sim_node *sim_node)
{
    if (sim_node->self != nullptr) { /* else it is not open yet */
        cluster_on_view(sim_node->self);
    }
}

void sim_glue_stop(struct sim_node *sim_node)
{
    if (sim_node->self == nullptr || sim_node->paused || sim_node->stopped ||
        sim_node->self->context->phase != NODE_PHASE_RUNNING) {
        return;
    }
    sim_note(sim_node->sim, "sigterm", sim_node->idx, sim_node->node_id);
    sim_machine_run_on(sim_node->idx);
    sim_node->sim->disturbed_ns = sim_node->sim->clock.now_ns;
    sim_node->stopping_ns = sim_local_ns(sim_node);
    sim_node->self->context->phase = NODE_PHASE_TRANSFERRING;
    handover_begin(sim_node->self->handover);
}

static void end_process(void *arg)
{
    struct sim_node *sim_node = arg;
    sim_note(sim_node->sim, "exit", sim_node->idx, sim_local_ns(sim_node) - sim_node->stopping_ns);
    sim_kill(sim_node);
}

/* Some quick stops last longer, as if a slow client had delayed the drain. */
static void on_drained(void *ctx)
{
    struct sim_node *sim_node = ctx;
    struct sim *sim = sim_node->sim;
    bool lingers =
        sim_local_ns(sim_node) - sim_node->stopping_ns < DRAIN_NS / 2 && rng_chance(&sim->rng, 400);
    uint64_t delay_ns = lingers ? rng_below(&sim->rng, DRAIN_NS / 2) : 0;
    sim_at(sim_node, sim->clock.now_ns + delay_ns, end_process, sim_node);
}

void sim_glue_turned(struct sim_node *sim_node)
{
    cluster_turn(sim_node->self);
    struct context *context = sim_node->self->context;
    if (sim_node->stopping_ns != 0 && context->phase == NODE_PHASE_TRANSFERRING &&
        handover_turn(sim_node->self->handover)) {
        context->phase = NODE_PHASE_DRAINING;
        dispatch_drain(sim_node->dispatch, sim_local_ns(sim_node) + DRAIN_NS, on_drained, sim_node);
    }
}

static void on_tick(void *ctx, uint64_t now_ns)
{
    struct sim_node *sim_node = ctx;
    cluster_tick(sim_node->self, now_ns);
}

static void on_stop(void *ctx)
{
    struct sim_node *sim_node = ctx;
    struct context *context = sim_node->self->context;
    if (context->phase == NODE_PHASE_RUNNING) {
        context->phase = NODE_PHASE_TRANSFERRING;
        sim_members_ends(sim_node);
    }
}

void sim_glue_arrive(struct sim_node *sim_node, const struct sim_arrival *arrival)
{
    struct cluster *node = sim_node->self;
    const struct sim_node *peer = &sim_node->sim->nodes[arrival->peer];
    uint64_t peer_id = sim_node->peer_ids[arrival->peer];
    struct link_callbacks on = cluster_link_callbacks(node);
    switch (arrival->kind) {
    case SIM_ARRIVAL_FRAME:
        on.on_frame(node, peer_id, arrival->type, slice_from(arrival->bytes, arrival->len));
        break;
    case SIM_ARRIVAL_UP:
        on.on_up(node, peer_id);
        break;
    case SIM_ARRIVAL_DOWN:
        on.on_down(node, peer_id);
        break;
    case SIM_ARRIVAL_SILENT:
        on.on_silent(node, peer_id);
        break;
    case SIM_ARRIVAL_HEARD:
        on.on_resumed(node, peer_id);
        break;
    case SIM_ARRIVAL_MET:
        if (peer->node_id != 0) {
            on.on_cluster_met(node, &peer->identity, peer->node_id, peer->address);
        }
        break;
    case SIM_ARRIVAL_ASKED:
        on.on_join(node, arrival->link, slice_from(arrival->bytes, arrival->len));
        break;
    case SIM_ARRIVAL_ANSWERED:
        on.on_joined(node, peer->address, slice_from(arrival->bytes, arrival->len));
        break;
    case SIM_ARRIVAL_DATAGRAM:
        sim_seams_datagram(sim_node, arrival->peer, slice_from(arrival->bytes, arrival->len));
        break;
    }
}

void sim_glue_refused(struct sim_node *sim_node, const struct sim_node *other, const char *why)
{
    struct link_callbacks on = cluster_link_callbacks(sim_node->self);
    on.on_refused(sim_node->self, other->address, why, true);
}

/* Whoever is new was given everybody's name, and a member keeps one. With TLS it keeps all: the one
 * may lead to a machine that lost its disk, which lets nobody in and joins only once there is a
 * leader. */
bool sim_glue_finds(const struct sim_node *sim_node, const struct sim_node *other)
{
    const struct peer_table *peers = address_book_peers(sim_node->self->book);
    unsigned named = sim_node->idx == 0 ? 1 : 0;
    bool all = sim_node->node_id == 0 || sim_node->sim->config.sealed;
    bool known = sim_node->seeks && (all || other->idx == named);
    for (uint32_t i = 0; i < peers->count && !known; i++) {
        known = peers->items[i].need != LINK_NEED_NONE &&
                strcmp(peers->items[i].address, other->address) == 0;
    }
    return known && other->node_id != 0;
}

bool sim_glue_is_member(const struct sim_node *sim_node)
{
    return sim_node->self != nullptr &&
           (roster_is_admitted(sim_node->self->roster) || sim_node->view.role != ROLE_NONE);
}

/* --- in the place of node/cluster/dns.c: the linker takes that only if one of these is missing */

struct dns *dns_create(struct context *context, struct address_book *,
                       const struct dns_callbacks *callbacks)
{
    struct dns *dns = calloc(1, sizeof *dns);
    CHECK(dns != nullptr);
    dns->context = context;
    dns->callbacks = *callbacks;
    dns->timer = loop_timer_create(context->loop, on_names, dns);
    return dns;
}

void dns_destroy(struct dns *dns)
{
    loop_timer_destroy(dns->timer);
    free(dns);
}

/* Members are told addresses, so no node has a name of its own to resolve. A listed node
 * announces that it is listed, except in runs of sim_formation.h. */
void dns_start(struct dns *dns)
{
    const struct sim_node *sim_node = dns->context->owner;
    if (sim_node->sim->split_check == nullptr && dns->context->config.bootstrap_expect > 0) {
        dns->callbacks.on_listed(dns->callbacks.ctx, true);
    }
}

bool dns_has_own_name(const struct dns *)
{
    return false;
}

/* The timer's events end with the process. */
void dns_close(struct dns *)
{
}

void dns_add_seed(struct dns *dns, const char *)
{
    loop_timer_set(dns->timer, loop_now_ns(dns->context->loop));
}

void dns_refresh(struct dns *dns)
{
    loop_timer_set(dns->timer, loop_now_ns(dns->context->loop) + NAMES_NS);
}

/* Hosts' names lead to wherever they are now. They are looked up for as long as nobody leads. */
static void on_names(void *ctx, uint64_t now_ns)
{
    struct dns *dns = ctx;
    struct sim_node *sim_node = dns->context->owner;
    struct dispatch_view view;
    dispatch_view(dns->context->dispatch, &view);
    sim_node->seeks = view.leader_id == 0;
    if (view.leader_id == 0) {
        sim_network_changed(sim_node->sim);
        loop_timer_set(dns->timer, now_ns + NAMES_NS);
    }
}
