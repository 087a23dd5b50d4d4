/* A successor starts on the one machine that is free, so that its predecessor's links live on until
 * their last frames have arrived. */
#include "tests/sim/sim_abandoned.h"

#include "tests/sim/sim_callers.h"

#define HOSTS             (SIM_NODES_MAX - 1)
#define STEADY_HOSTS      (HOSTS - 2)
#define STEP_MS           10u
#define ROUND_TRIP_MS_MAX 1900u /* from TIMEOUT_DEAD on, a sidecar can be shut out */
#define FAULT_MS_MAX      3000u
#define LAST_FRAMES_MS    200u
#define SERVED_MS_MAX     20000u

/* A machine has one fault at a time. */
struct machine {
    uint64_t round_trip_ms;
    uint64_t fault_ends_ns; /* 0: it has none */
    unsigned cut_to;        /* a bit for each machine that it cannot reach */
    unsigned cut_from;
};

struct scene {
    struct sim *sim;
    struct sim_node *hosts[HOSTS];
    struct sim_node *vacant;
    struct machine machines[SIM_NODES_MAX];
};

static void update_ways(struct scene *scene)
{
    for (unsigned from = 0; from < SIM_NODES_MAX; from++) {
        for (unsigned to = 0; to < SIM_NODES_MAX; to++) {
            const struct machine *a = &scene->machines[from];
            const struct machine *b = &scene->machines[to];
            struct sim_way *way = &scene->sim->network.ways[from][to];
            way->delay_ns = max_u64(a->round_trip_ms, b->round_trip_ms) * SIM_MS / 2;
            way->cuts = from != to ? (a->cut_to >> to | b->cut_from >> from) & 1 : 0;
        }
    }
    sim_network_changed(scene->sim);
}

static void draw_distance(struct scene *scene, const struct sim_node *node)
{
    static const uint64_t most_ms[] = {2, 50, 500, ROUND_TRIP_MS_MAX, ROUND_TRIP_MS_MAX};
    struct rng *rng = &scene->sim->rng;
    uint64_t ms = rng_below(rng, most_ms[rng_below(rng, sizeof most_ms / sizeof most_ms[0])]);
    sim_note(scene->sim, "distance", node->idx, ms);
    scene->machines[node->idx] = (struct machine){.round_trip_ms = ms};
    update_ways(scene);
}

static void kill_node(struct sim_node *node)
{
    sim_note(node->sim, "kill", node->idx, node->node_id);
    node->paused = false;
    sim_kill(node);
}

/* The network holds up what the node sends in its last moments, until after its death. */
static void delay_last_frames(struct scene *scene, const struct sim_node *node)
{
    struct sim *sim = scene->sim;
    struct machine *machine = &scene->machines[node->idx];
    uint64_t lasts_ms = LAST_FRAMES_MS + rng_below(&sim->rng, FAULT_MS_MAX);
    sim_note(sim, "last frames", node->idx, lasts_ms);
    machine->fault_ends_ns = sim->clock.now_ns + lasts_ms * SIM_MS;
    machine->cut_to = (1u << SIM_NODES_MAX) - 1;
    update_ways(scene);
    sim_steps(sim, LAST_FRAMES_MS);
}

/* Does nothing while a link to the vacant machine's last process remains. */
static void replace_sidecar(struct scene *scene, unsigned host)
{
    struct sim_node *successor = scene->vacant;
    for (unsigned i = 0; i < HOSTS; i++) {
        if (scene->hosts[i]->replica != nullptr && scene->hosts[i]->link[successor->idx] != 0) {
            return;
        }
    }
    if (rng_chance(&scene->sim->rng, 300)) {
        delay_last_frames(scene, scene->hosts[host]);
    }
    scene->vacant = scene->hosts[host];
    scene->hosts[host] = successor;
    kill_node(scene->vacant);
    draw_distance(scene, successor);
    sim_start(successor);
}

static void begin_fault(struct scene *scene, struct sim_node *node)
{
    struct sim *sim = scene->sim;
    struct machine *machine = &scene->machines[node->idx];
    if (machine->fault_ends_ns != 0) {
        return;
    }
    uint64_t lasts_ms = rng_below(&sim->rng, 1 + rng_below(&sim->rng, FAULT_MS_MAX));
    machine->fault_ends_ns = sim->clock.now_ns + lasts_ms * SIM_MS;
    uint64_t kind = rng_below(&sim->rng, 4);
    sim_note(sim, "fault", node->idx, kind);
    if (kind == 0) {
        sim_pause(node);
    } else if (kind == 1 && !sim_is_ephemeral(node)) {
        kill_node(node);
    } else {
        unsigned all = (1u << SIM_NODES_MAX) - 1;
        machine->cut_to = rng_chance(&sim->rng, 500) ? all : (unsigned)rng_below(&sim->rng, all);
        machine->cut_from = rng_chance(&sim->rng, 500) ? machine->cut_to : 0;
        update_ways(scene);
    }
}

static void end_faults(struct scene *scene, uint64_t due_ns)
{
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        struct machine *machine = &scene->machines[i];
        struct sim_node *node = &scene->sim->nodes[i];
        if (machine->fault_ends_ns == 0 || machine->fault_ends_ns > due_ns) {
            continue;
        }
        sim_note(scene->sim, "end", i, 0);
        *machine = (struct machine){.round_trip_ms = machine->round_trip_ms};
        update_ways(scene);
        if (node->paused) {
            sim_resume(node);
        } else if (node->replica == nullptr && node != scene->vacant) {
            sim_start(node);
        }
    }
}

/* The first `spared` hosts have no faults, and their holders must keep their leases. */
static void play(struct scene *scene, uint64_t ms, unsigned spared)
{
    struct sim *sim = scene->sim;
    uint64_t replace_steps = (200 + rng_below(&sim->rng, 2000)) / STEP_MS;
    uint64_t fault_steps = (300 + rng_below(&sim->rng, 3000)) / STEP_MS;
    for (uint64_t step = 0; step < ms / STEP_MS && sim->failure[0] == '\0'; step++) {
        unsigned host = spared + (unsigned)rng_below(&sim->rng, HOSTS - spared);
        int leader = sim_leader(sim);
        if (sim_is_ephemeral(scene->hosts[host]) && rng_below(&sim->rng, replace_steps) == 0) {
            replace_sidecar(scene, host);
        } else if (rng_below(&sim->rng, fault_steps) == 0) {
            bool hits_leader = spared == 0 && leader >= 0 && rng_chance(&sim->rng, 300);
            begin_fault(scene, hits_leader ? &sim->nodes[leader] : scene->hosts[host]);
        }
        sim_steps(sim, STEP_MS);
        end_faults(scene, sim->clock.now_ns);
        sim_callers_check_holders(sim, spared);
    }
}

static void check_served(struct sim *sim)
{
    uint64_t since_ns = sim->clock.now_ns;
    for (unsigned ms = 0; ms < SERVED_MS_MAX && sim_callers_unserved(sim, since_ns) != nullptr;
         ms += STEP_MS) {
        sim_steps(sim, STEP_MS);
    }
    const char *holder = sim_callers_unserved(sim, since_ns);
    if (holder != nullptr) {
        sim_fail(sim, "%s is not served %u s after the last fault", holder, SERVED_MS_MAX / 1000);
    }
}

void sim_abandoned_run(struct sim *sim, uint64_t seconds)
{
    struct scene scene = {.sim = sim, .vacant = &sim->nodes[HOSTS]};
    kill_node(scene.vacant);
    for (unsigned i = 0; i < HOSTS; i++) {
        scene.hosts[i] = &sim->nodes[i];
        if (sim_is_ephemeral(scene.hosts[i])) {
            draw_distance(&scene, scene.hosts[i]);
        }
    }
    sim_callers_begin(sim, scene.hosts, HOSTS);
    play(&scene, seconds * 1000 / 2, STEADY_HOSTS);
    play(&scene, seconds * 1000 / 2, 0);
    if (sim->failure[0] == '\0') {
        end_faults(&scene, UINT64_MAX);
        check_served(sim);
    }
    sim_callers_end(sim);
}
