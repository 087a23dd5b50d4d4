/* The script runs outside of events, and lets time pass by pass(). Sets of nodes have a bit for
 * each. */
#include "tests/sim/sim_stops.h"

#include "node/cluster/cluster.h"
#include "tests/sim/sim_glue.h"

/* The manual's bound and a step of the script. It is written out, so that a change is noticed. */
#define STOP_NS_MAX   (9020 * SIM_MS)
#define STEP_MS       5u
#define DELAY_NS_MAX  (10 * SIM_MS)
#define WAIT_MS_MAX   20000u
#define FAULTY_MS_MAX 3000u /* the longest wait for something that a fault may prevent */
#define REST_MS_MAX   2000u

struct script {
    struct sim *sim;
    unsigned voters_min;
    unsigned must_vote; /* a set of nodes */
};

typedef bool condition_fn(const struct sim *sim, unsigned nodes);

static bool has(unsigned nodes, unsigned idx)
{
    return (nodes >> idx & 1u) != 0;
}

static unsigned first_nodes(unsigned count)
{
    return (1u << count) - 1;
}

static unsigned size_of(unsigned nodes)
{
    return (unsigned)__builtin_popcount(nodes);
}

/* Returns the nodes that vote in the leader's configuration; 0 if no node leads. */
static unsigned voting_nodes(const struct sim *sim)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    int leader = sim_leader(sim);
    unsigned count = leader < 0 ? 0 : replica_members(sim->nodes[leader].replica, members);
    unsigned nodes = 0;
    for (unsigned at = 0; at < count; at++) {
        for (unsigned i = 0; i < sim->config.nodes; i++) {
            bool votes = members[at].role == ROLE_VOTER && members[at].id == sim->nodes[i].node_id;
            nodes |= votes ? 1u << i : 0;
        }
    }
    return nodes;
}

/* Also counts the voters whose disks were emptied. */
static unsigned voter_count(const struct sim *sim)
{
    unsigned gone = 0;
    int leader = sim_leader(sim);
    return leader < 0 ? 0 : sim_voters(&sim->nodes[leader], &gone);
}

static bool have_quorum(const struct sim *sim, unsigned nodes)
{
    return 2 * size_of(voting_nodes(sim) & nodes) > voter_count(sim);
}

static bool are_ready(const struct sim *sim, unsigned nodes)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        const struct cluster *cluster = sim->nodes[i].self;
        if (has(nodes, i) && (cluster == nullptr || !cluster_is_ready(cluster))) {
            return false;
        }
    }
    return true;
}

static bool can_serve(const struct sim *sim, unsigned nodes)
{
    return have_quorum(sim, nodes) && are_ready(sim, nodes);
}

static bool are_settled(const struct sim *sim, unsigned nodes)
{
    return can_serve(sim, nodes) && sim_formed(sim) &&
           (first_nodes(sim->config.listed) & ~voting_nodes(sim)) == 0;
}

static bool are_the_voters(const struct sim *sim, unsigned nodes)
{
    return voting_nodes(sim) == nodes;
}

static bool is_any_stopping(const struct sim *sim)
{
    bool found = false;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        found = found || sim->nodes[i].stopping_ns != 0;
    }
    return found;
}

static void check_rules(const struct script *script)
{
    struct sim *sim = script->sim;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (node->stopping_ns != 0 && !node->paused &&
            sim_local_ns(node) > max_u64(node->stopping_ns, node->resumed_ns) + STOP_NS_MAX) {
            sim_fail(sim, "the stop of node %u exceeds its bound", i);
        }
    }
    if (sim->config.faults || sim_leader(sim) < 0) {
        return;
    }
    if (voter_count(sim) < script->voters_min) {
        sim_fail(sim, "of %u voters only %u are left", script->voters_min, voter_count(sim));
    }
    unsigned lacking = script->must_vote & ~voting_nodes(sim);
    if (lacking != 0) {
        sim_fail(sim, "the listed nodes %#x do not vote", lacking);
    }
}

static void pass(const struct script *script, uint64_t ms)
{
    for (uint64_t passed = 0; passed < ms && script->sim->failure[0] == '\0'; passed += STEP_MS) {
        check_rules(script);
        sim_steps(script->sim, min_u64(STEP_MS, ms - passed));
    }
}

/* Most rests are short, so that a run has many stops. */
static void rest(const struct script *script)
{
    struct rng *rng = &script->sim->rng;
    pass(script, rng_below(rng, rng_chance(rng, 150) ? REST_MS_MAX : REST_MS_MAX / 10));
}

/* Waits for the condition. Only other faults excuse it if it does not come. */
static void expect(const struct script *script, condition_fn *holds, unsigned nodes,
                   const char *complaint)
{
    struct sim *sim = script->sim;
    unsigned ms_max = sim->config.faults ? FAULTY_MS_MAX : WAIT_MS_MAX;
    for (unsigned ms = 0; ms < ms_max && !holds(sim, nodes); ms++) {
        pass(script, 1);
    }
    if (!sim->config.faults && !holds(sim, nodes)) {
        sim_fail(sim, "the nodes %#x %s", nodes, complaint);
    }
}

/* Applies `act` to the nodes in a random order, at once or up to seconds apart. */
static void stagger(const struct script *script, unsigned nodes, void (*act)(struct sim_node *))
{
    static const unsigned gaps_ms[] = {1, 1, 4, 4, 30, 300, 2000};
    struct sim *sim = script->sim;
    unsigned gap_ms = gaps_ms[rng_below(&sim->rng, sizeof gaps_ms / sizeof gaps_ms[0])];
    while (nodes != 0 && sim->failure[0] == '\0') {
        unsigned idx = (unsigned)rng_below(&sim->rng, sim->config.nodes);
        if (has(nodes, idx)) {
            nodes &= ~(1u << idx);
            act(&sim->nodes[idx]);
            pass(script, nodes != 0 ? rng_below(&sim->rng, gap_ms) : 0);
        }
    }
}

static void start_if_down(struct sim_node *node)
{
    if (node->replica == nullptr) {
        sim_note(node->sim, "start", node->idx, node->node_id);
        sim_start(node);
    }
}

static void stop(const struct script *script, unsigned nodes)
{
    stagger(script, nodes, sim_glue_stop);
    while (is_any_stopping(script->sim) && script->sim->failure[0] == '\0') {
        pass(script, STEP_MS);
    }
}

/* Stops the nodes of a cluster in which all run, and checks that the rest serves if it should. */
static void stop_and_check(const struct script *script, unsigned nodes)
{
    struct sim *sim = script->sim;
    unsigned others = first_nodes(sim->config.nodes) & ~nodes;
    bool must_serve = have_quorum(sim, others) ||
                      (sim->config.listed == 0 && 2 * size_of(others) > script->voters_min);
    stop(script, nodes);
    if (must_serve) {
        expect(script, can_serve, others, "do not serve after the others have stopped");
    }
}

static void run_wave(const struct script *script)
{
    struct sim *sim = script->sim;
    unsigned all = first_nodes(sim->config.nodes);
    unsigned listed = first_nodes(sim->config.listed);
    unsigned nodes = rng_chance(&sim->rng, 150) ? all : 1 + (unsigned)rng_below(&sim->rng, all);
    stop_and_check(script, nodes);
    rest(script);
    if (listed != 0) {
        stagger(script, nodes & listed, start_if_down);
        expect(script, can_serve, listed, "are listed, and not enough to start again");
    }
    stagger(script, nodes, start_if_down);
}

static void run_rollout(struct script *script)
{
    struct sim *sim = script->sim;
    unsigned listed = first_nodes(sim->config.listed);
    bool empties = sim->config.listed > 1 && rng_chance(&sim->rng, 700);
    unsigned first = (unsigned)rng_below(&sim->rng, sim->config.nodes);
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        unsigned idx = (first + i) % sim->config.nodes;
        stop_and_check(script, 1u << idx);
        if (sim->failure[0] != '\0') {
            return;
        }
        if (empties && has(listed, idx)) {
            script->must_vote &= ~(1u << idx);
            sim_lose_disk(&sim->nodes[idx]);
        }
        start_if_down(&sim->nodes[idx]);
        expect(script, are_ready, 1u << idx, "do not become ready in a rollout");
        script->must_vote = listed;
    }
}

void sim_stops_form_listed(struct sim *sim)
{
    const struct script script = {.sim = sim};
    unsigned all = first_nodes(sim->config.nodes);
    unsigned listed = first_nodes(sim->config.listed);
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        sim_seams_address(&sim->nodes[i]);
    }
    stagger(&script, listed, start_if_down);
    expect(&script, can_serve, listed, "do not form a cluster");
    sim->founded = true;
    stagger(&script, all & ~listed, start_if_down);
    expect(&script, are_settled, all, "do not form a cluster");
}

/* Distance stretches a change of voters, so that other stops fall into it. */
static void draw_distances(struct sim *sim)
{
    for (unsigned from = 0; from < sim->config.nodes; from++) {
        for (unsigned to = 0; to < sim->config.nodes; to++) {
            sim->network.ways[from][to].delay_ns = rng_below(&sim->rng, DELAY_NS_MAX);
        }
    }
}

void sim_stops_run(struct sim *sim, uint64_t seconds)
{
    struct script script = {
        .sim = sim, .voters_min = voter_count(sim), .must_vote = first_nodes(sim->config.listed)};
    unsigned first_voters = voting_nodes(sim);
    if (rng_chance(&sim->rng, 500)) {
        draw_distances(sim);
    }
    uint64_t end_ns = sim->clock.now_ns + seconds * NS_PER_S;
    while (sim->clock.now_ns < end_ns && sim->failure[0] == '\0') {
        rest(&script);
        if (rng_chance(&sim->rng, sim->config.listed > 1 ? 400 : 100)) {
            run_rollout(&script);
        } else {
            run_wave(&script);
        }
        expect(&script, are_settled, first_nodes(sim->config.nodes), "do not serve again");
        if (!sim->config.faults && (rng_chance(&sim->rng, 200) || sim->clock.now_ns >= end_ns)) {
            expect(&script, are_the_voters, first_voters, "do not get their votes back");
        }
    }
}
