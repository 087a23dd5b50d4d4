/* See the header. */
#include "tests/sim/sim_glue.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "node/net/tls/session.h"
#include "node/server/node_internal.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_members.h"

/* As in node/server/node.c and node/cluster/dns.c. */
#define UPKEEP_NS      (200 * SIM_MS)
#define UPKEEP_SLOW_NS (5000 * SIM_MS)
#define NAMES_NS       (500 * SIM_MS)

#define TOKEN_FLOOR 1000000u
#define WHY_LEN     512u

static void configure(struct node *node, struct sim_node *sim_node);
static void on_founded(void *call, enum status status, const char *detail);
static void on_upkeep(void *ctx, uint64_t now_ns);
static void on_names(void *ctx, uint64_t now_ns);

static struct sim_node *outside(const struct node *node)
{
    return (struct sim_node *)(void *)node->loop;
}

void sim_glue_open(struct sim_node *sim_node)
{
    struct node *node = calloc(1, sizeof *node);
    CHECK(node != NULL);
    sim_node->self = node;
    node->loop = (struct loop *)(void *)sim_node;
    node->links = (struct links *)(void *)sim_node;
    node->log = (struct log *)(void *)sim_node;
    node->replica = sim_node->replica;
    node->dispatch = sim_node->dispatch;
    node->phase = NODE_PHASE_RUNNING;
    node->start_ns = loop_now_ns(node->loop);
    configure(node, sim_node);
    sim_seams_address(sim_node);
    buf_init(&sim_node->question, FRAME_LEN_MAX);
    credentials_init(&node->credentials);
    for (unsigned kind = 0; kind < ROTATION_KIND_COUNT; kind++) {
        list_init(&node->rotations[kind].callers);
    }
    list_init(&node->founders);
    list_init(&node->guests);
    peer_table_init(&node->peers);
    node->upkeep = loop_timer_create(node->loop, on_upkeep, node);
    node->names.timer = loop_timer_create(node->loop, on_names, node);
    node_read_peers(node);
    node_read_membership(node);
    char why[WHY_LEN];
    CHECK(node_gossip_open(node, sim_node->address, why) == STATUS_OK);
    CHECK(node_open_trust(node, why, sizeof why) == STATUS_OK);
    CHECK(node_open_join(node, why, sizeof why) == STATUS_OK);
    node_count_start(node);
    if (node->admitted) {
        dispatch_admitted(node->dispatch);
    }
    sim_glue_on_view(sim_node);
    node_announce_self(node);
    loop_timer_set(node->upkeep, node->start_ns);
}

/* Whoever is a member knows a name of the others, or is given one when it starts again. Newcomers
 * are, too, where nodes speak in clear; else the join token names members. */
static void configure(struct node *node, struct sim_node *sim_node)
{
    struct config *config = &node->config;
    const struct sim *sim = sim_node->sim;
    bool joins = sim_node->node_id == 0 && sim->founded;
    config->tls = sim->config.sealed;
    config->join_count = sim_node->node_id != 0 || (joins && !config->tls) ? 1 : 0;
    (void)snprintf(config->name, sizeof config->name, "gateway-%u", sim_node->idx);
    sim_faults_zone(sim_node, config->zone, sizeof config->zone);
    sim_seams_directory(sim_node, config->data, sizeof config->data);
    if (joins && config->tls) {
        (void)snprintf(config->join_file, sizeof config->join_file, "%.64s%s", config->data,
                       SIM_SEAMS_TOKEN);
    }
}

void sim_glue_closing(struct sim_node *sim_node)
{
    struct node *node = sim_node->self;
    node->phase = NODE_PHASE_CLOSING;
    node_end_founders(node);
    node_end_guests(node);
    node_end_rotations(node);
    dispatch_set_gossip(node->dispatch, NULL);
    gossip_close(node->gossip, NULL, NULL);
    node->gossip = NULL;
    node->gossips = false;
}

void sim_glue_close(struct sim_node *sim_node)
{
    struct node *node = sim_node->self;
    loop_timer_destroy(node->upkeep);
    loop_timer_destroy(node->names.timer);
    peer_table_deinit(&node->peers);
    credentials_deinit(&node->credentials);
    tls_destroy(sim_node->tls);
    sim_node->tls = NULL;
    buf_deinit(&sim_node->question);
    free(node);
    sim_node->self = NULL;
}

void sim_glue_found(struct sim_node *sim_node)
{
    struct service_node service = node_service_node(sim_node->self);
    const struct proto_request request = {
        .method = PROTO_METHOD_CLUSTER_INIT,
        .has_token_floor = true,
        .token_floor = TOKEN_FLOOR,
        .voters_wanted = sim_node->sim->config.voters,
    };
    const char *detail = "";
    CHECK(service.cluster_init(service.ctx, &request, &detail, on_founded, sim_node->sim) ==
          STATUS_OK);
    sim_node->sim->founded = true;
}

static void on_founded(void *call, enum status status, const char *detail)
{
    (void)detail;
    sim_note(call, "founded", (uint64_t)status, 0);
}

void sim_glue_on_view(struct sim_node *sim_node)
{
    struct node *node = sim_node->self;
    if (node == NULL) {
        return; /* not open yet */
    }
    struct replica_view view;
    replica_view(node->replica, &view);
    const struct replica_view *last = &node->view;
    if (node->phase == NODE_PHASE_RUNNING &&
        (view.leader_id != last->leader_id || view.role != last->role ||
         view.serving != last->serving)) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop));
    }
    if (view.serving && !last->serving) {
        node->newcomer_ns = loop_now_ns(node->loop);
    }
    node->view = view;
    dispatch_on_view(node->dispatch);
    node_see_format(node);
    if (view.leader && node->phase != NODE_PHASE_CLOSING) {
        node_tell_peers(node);
    }
}

void sim_glue_turned(struct sim_node *sim_node)
{
    node_answer_founders(sim_node->self);
    node_check_membership(sim_node->self);
}

static void on_upkeep(void *ctx, uint64_t now_ns)
{
    struct node *node = ctx;
    if (node->phase != NODE_PHASE_RUNNING) {
        return;
    }
    node_gossip_upkeep(node, now_ns);
    if (node->peers_unsaved) {
        node_save_peers(node);
    }
    struct replica_view view;
    replica_view(node->replica, &view);
    bool member = view.role != REPLICA_MEMBER_ROLE_NONE || node->admitted;
    if (view.state == REPLICA_STATE_RUNNING && !member && node_gossip_may_join(node)) {
        node_ask_to_be_admitted(node);
    }
    node_tend_trust(node);
    node_tell_again(node, now_ns);
    node_await_token(node);
    node_seek_members(node);
    node_tell_unanswered(node, now_ns);
    if (node->phase != NODE_PHASE_RUNNING) {
        return;
    }
    bool slow = member && node_knows_time(node);
    loop_timer_set(node->upkeep, now_ns + (slow ? UPKEEP_SLOW_NS : UPKEEP_NS));
}

void sim_glue_arrive(struct sim_node *sim_node, const struct sim_arrival *arrival)
{
    struct node *node = sim_node->self;
    const struct sim_node *peer = &sim_node->sim->nodes[arrival->peer];
    uint64_t peer_id = sim_node->peer_ids[arrival->peer];
    struct link_callbacks on = node_link_callbacks(node);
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
        on.on_heard(node, peer_id);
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
    struct link_callbacks on = node_link_callbacks(sim_node->self);
    on.on_refused(sim_node->self, other->address, why, true);
}

/* Whoever is new was given everybody's name, and a member keeps one. With TLS it keeps all: the one
 * may lead to a machine that lost its disk, which lets nobody in and joins only once there is a
 * leader. */
bool sim_glue_finds(const struct sim_node *sim_node, const struct sim_node *other)
{
    const struct node *node = sim_node->self;
    unsigned named = sim_node->idx == 0 ? 1 : 0;
    bool all = sim_node->node_id == 0 || sim_node->sim->config.sealed;
    bool known = sim_node->seeks && (all || other->idx == named);
    for (uint32_t i = 0; i < node->peers.count && !known; i++) {
        known = strcmp(node->peers.items[i].address, other->address) == 0;
    }
    return known && other->node_id != 0;
}

bool sim_glue_is_member(const struct sim_node *sim_node)
{
    return sim_node->self != NULL &&
           (sim_node->self->admitted || sim_node->view.role != REPLICA_MEMBER_ROLE_NONE);
}

/* --- other files of node/ */

/* Hosts' names lead to wherever they are now. They are looked up for as long as nobody leads. */
static void on_names(void *ctx, uint64_t now_ns)
{
    struct node *node = ctx;
    struct dispatch_view view;
    dispatch_view(node->dispatch, &view);
    outside(node)->seeks = view.leader_id == 0;
    if (view.leader_id == 0) {
        sim_network_changed(outside(node)->sim);
        loop_timer_set(node->names.timer, now_ns + NAMES_NS);
    }
}

void node_add_seed(struct node *node, const char *text)
{
    (void)text;
    loop_timer_set(node->names.timer, loop_now_ns(node->loop));
}

void node_doubt_names(struct node *node)
{
    loop_timer_set(node->names.timer, loop_now_ns(node->loop) + NAMES_NS);
}

bool node_has_name(const struct node *node)
{
    (void)node;
    return false; /* its members are told addresses */
}

/* The simulator tells the dispatcher when a paused node goes on. */
void node_tell_stall(struct node *node)
{
    (void)node;
}

void node_stop(struct node *node)
{
    if (node->phase == NODE_PHASE_RUNNING) {
        node->phase = NODE_PHASE_TRANSFERRING;
        sim_members_ends(outside(node));
    }
}
