/* Checks that two simulated clusters grant together only when the manual says they may. */
#include "tests/sim/sim_split_check.h"

#include <stdlib.h>
#include <string.h>

#include "node/cluster/cluster.h"
#include "tests/sim/sim_inquiry.h"

/* The windows of the manual. They are written out here, so that a changed product is noticed. */
#define UNCALLED_NS_MAX  (2000 * SIM_MS)
#define UNNOTICED_NS_MAX (3000 * SIM_MS)

#define PAUSE_NS    (100 * SIM_MS) /* between two calls of a client */
#define DEADLINE_NS (1000 * SIM_MS)
#define TTL_MS      500u

struct machine {
    struct sim_node *node;
    struct proto_request request;
    struct dispatch_call call;
    char key[32];
    struct key_item item;
    bool submitted;
    bool answered;
    uint64_t submitted_ns;
    uint64_t granted_ns;
    uint8_t granted_by[CLUSTER_ID_LEN];
    unsigned incarnation;  /* at the last look */
    bool was_empty;        /* likewise */
    bool started_by_rival; /* and nothing was disturbed since */
    uint64_t started_ns;
    uint64_t called_ns; /* since when a member could call this empty node; 0: none can */
};

struct sim_split_check {
    struct machine machines[SIM_NODES_MAX];
    uint64_t disturbed_ns;
    uint64_t keys;
    bool in_window;
};

static void watch_machine(struct machine *machine);
static bool is_rival(const struct sim_node *node, const struct sim_node *other);
static bool has_member_at(const struct sim_node *member, const struct sim_node *node);
static void run_client(struct machine *machine);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);

void sim_split_check_create(struct sim *sim)
{
    sim->split_check = calloc(1, sizeof *sim->split_check);
    CHECK(sim->split_check != nullptr);
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        sim->split_check->machines[i].node = &sim->nodes[i];
    }
}

void sim_split_check_destroy(struct sim *sim)
{
    free(sim->split_check);
}

void sim_split_check_look(struct sim *sim)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct machine *machine = &sim->split_check->machines[i];
        const struct sim_node *first = &sim->nodes[0];
        if (machine->node->self != nullptr && first->self != nullptr &&
            !sim_inquiry_can_talk(machine->node, first)) {
            sim->split_check->disturbed_ns = sim->clock.now_ns; /* a cut or a pause lasts */
        }
        if (machine->node->self != nullptr && !machine->node->offline) {
            watch_machine(machine);
            run_client(machine);
        }
    }
}

void sim_split_check_died(struct sim_node *node)
{
    struct machine *machine = &node->sim->split_check->machines[node->idx];
    if (machine->submitted && machine->answered) {
        dispatch_delivered(node->dispatch, &machine->call, false, sim_local_ns(node));
    } else if (machine->submitted) {
        dispatch_abandon(node->dispatch, &machine->call, sim_local_ns(node));
    }
    machine->submitted = false;
    machine->was_empty = false;
    machine->called_ns = 0;
    sim_split_check_disturb(node->sim);
}

void sim_split_check_disturb(struct sim *sim)
{
    sim->split_check->disturbed_ns = sim->clock.now_ns;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        sim->split_check->machines[i].started_by_rival = false;
    }
}

bool sim_split_check_in_window(const struct sim *sim)
{
    return sim->split_check->in_window;
}

uint64_t sim_split_check_granted_ns(const struct sim_node *node)
{
    return node->sim->split_check->machines[node->idx].granted_ns;
}

static void watch_machine(struct machine *machine)
{
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    bool started = machine->incarnation != node->incarnation;
    bool founded = machine->was_empty && replica_initial_voters(node->replica).count > 0;
    bool called = false;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        const struct sim_node *other = &sim->nodes[i];
        bool talks = other != node && sim_inquiry_can_talk(node, other) && !other->offline;
        bool older = sim->split_check->machines[i].incarnation == other->incarnation;
        called = called || (talks && has_member_at(other, node));
        if (started && talks && older && i < sim->config.listed && is_rival(node, other)) {
            machine->started_by_rival = true;
        }
        if (founded && i >= sim->config.listed && is_rival(node, other)) {
            sim->split_check->in_window = true;
        }
    }
    /* The node begins to listen a moment before this look. */
    if (founded && machine->called_ns != 0 &&
        sim->clock.now_ns - machine->called_ns >= UNCALLED_NS_MAX - PAUSE_NS) {
        sim_fail(sim, "node %u bootstrapped although a member could call it", node->idx);
    } else if (founded && sim->clock.now_ns - machine->started_ns < UNCALLED_NS_MAX - PAUSE_NS &&
               machine->called_ns != 0) {
        sim_fail(sim, "node %u bootstrapped before a member had the time to call it", node->idx);
    }
    machine->incarnation = node->incarnation;
    machine->started_ns = started ? sim->clock.now_ns : machine->started_ns;
    machine->was_empty = node->node_id == 0;
    if (!called || !machine->was_empty) {
        machine->called_ns = 0;
    } else if (machine->called_ns == 0) {
        machine->called_ns = sim->clock.now_ns;
    }
}

static bool is_rival(const struct sim_node *node, const struct sim_node *other)
{
    return node->node_id != 0 && other->node_id != 0 &&
           memcmp(node->identity.id, other->identity.id, CLUSTER_ID_LEN) != 0;
}

/* True if `member` is a voter or standby, and has a member at the address of the node's machine. */
static bool has_member_at(const struct sim_node *member, const struct sim_node *node)
{
    if (member->node_id == 0 || !sim_keeps_log(member) ||
        (node->node_id != 0 && !is_rival(node, member))) {
        return false;
    }
    const struct peer_table *peers = address_book_peers(member->self->book);
    for (uint32_t i = 0; i < peers->count; i++) {
        if (strcmp(peers->items[i].address, node->address) == 0 &&
            roster_is_member(member->self->roster, peers->items[i].id)) {
            return true;
        }
    }
    return false;
}

static void run_client(struct machine *machine)
{
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    if (node->paused) {
        return;
    }
    if (machine->submitted && machine->answered) {
        dispatch_delivered(node->dispatch, &machine->call, true, sim_local_ns(node));
        machine->submitted = false;
    }
    if (machine->submitted || sim->clock.now_ns - machine->submitted_ns < PAUSE_NS) {
        return;
    }
    (void)snprintf(machine->key, sizeof machine->key, "key-%llu",
                   (unsigned long long)sim->split_check->keys++);
    machine->item = (struct key_item){.key = slice_text(machine->key)};
    machine->request = (struct proto_request){
        .method = PROTO_METHOD_TAKE,
        .op = {.kind = OP_KIND_TAKE,
               .ns = slice_text("default"),
               .owner = slice_text("client"),
               .keys = &machine->item,
               .key_count = 1,
               .ttl_ms = TTL_MS},
    };
    machine->call = (struct dispatch_call){.request = &machine->request,
                                           .deadline_ns = sim_local_ns(node) + DEADLINE_NS,
                                           .on_done = on_done,
                                           .ctx = machine};
    machine->answered = false;
    machine->submitted_ns = sim->clock.now_ns;
    machine->submitted =
        dispatch_submit(node->dispatch, &machine->call, sim_local_ns(node)) == STATUS_OK;
    sim_turn_soon(node);
}

/* The key is fresh, so every reply that is no error is a grant. */
static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct machine *machine = call->ctx;
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    struct sim_split_check *check = sim->split_check;
    machine->answered = true;
    if (reply->status != STATUS_OK) {
        return;
    }
    machine->granted_ns = machine->submitted_ns;
    memcpy(machine->granted_by, node->identity.id, CLUSTER_ID_LEN);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    if (machine->started_by_rival && replica_members(node->replica, members) == 1) {
        sim_fail(sim, "node %u grants alone, and started beside another cluster", node->idx);
    }
    uint64_t noticed_ns = check->disturbed_ns + UNNOTICED_NS_MAX;
    for (unsigned i = 0; i < sim->config.nodes && !check->in_window; i++) {
        const struct machine *other = &check->machines[i];
        if (machine->granted_ns > noticed_ns && other->granted_ns > noticed_ns &&
            memcmp(other->granted_by, machine->granted_by, CLUSTER_ID_LEN) != 0) {
            sim_fail(sim, "two clusters grant, through nodes %u and %u", i, node->idx);
        }
    }
}
