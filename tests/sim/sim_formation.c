/* The script runs outside of events, and lets time pass by pass(). Sets of machines have a bit for
 * each. */
#include "tests/sim/sim_formation.h"

#include <string.h>

#include "node/cluster/cluster.h"
#include "tests/sim/sim_glue.h"
#include "tests/sim/sim_inquiry.h"
#include "tests/sim/sim_members.h"
#include "tests/sim/sim_split_check.h"
#include "tests/sim/sim_trust.h"

#define STEP_MS      10u
#define DIAL_MS      500u /* between two dials of a peer that does not answer */
#define FORM_MS_MAX  40000u
#define FAULT_MS_MAX 3000u
#define FAULTS_MAX   4u
#define CALM_MS      9000u /* longer than a claim counts, and a bootstrap after that takes */

enum accident {
    ACCIDENT_EMPTIED,
    ACCIDENT_RESTORED,
    ACCIDENT_FOREIGN,
};

static void pass(struct sim *sim, uint64_t ms);
static void form(struct sim *sim, unsigned machines);
static void add_unlisted(struct sim *sim);
static void stop(struct sim *sim, unsigned machines, bool empties);
static void start(struct sim *sim, unsigned machines);
static void restore(struct sim_node *node);
static void put_back_spare_disk(struct sim_node *node);
static void cut(struct sim_node *node, bool cuts);
static void disturb(struct sim *sim);
static void check_outcome(struct sim *sim, unsigned touched);
static void repair(struct sim *sim, unsigned restored, unsigned touched);

static bool has(unsigned machines, unsigned idx)
{
    return (machines >> idx & 1u) != 0;
}

static unsigned first_machines(unsigned count)
{
    return (1u << count) - 1;
}

void sim_formation_run(struct sim *sim)
{
    unsigned listed = first_machines(sim->config.listed);
    /* main.c gives six seeds in a row six shapes of cluster, so 24 seeds have every pair. */
    static const enum accident turns[] = {ACCIDENT_RESTORED, ACCIDENT_EMPTIED, ACCIDENT_RESTORED,
                                          ACCIDENT_FOREIGN};
    enum accident accident =
        sim->config.listed > 1 ? turns[sim->config.seed / 6 % 4] : ACCIDENT_EMPTIED;
    struct sim_node *victim = &sim->nodes[rng_below(&sim->rng, sim->config.listed)];
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        sim_seams_address(&sim->nodes[i]);
    }
    if (accident == ACCIDENT_FOREIGN) {
        start(sim, listed);
        form(sim, listed);
        stop(sim, listed, false);
        sim_copy_machine(victim);
        stop(sim, listed, true);
    }
    start(sim, listed);
    form(sim, listed);
    add_unlisted(sim);

    unsigned touched = 1u << victim->idx;
    if (accident != ACCIDENT_FOREIGN && rng_chance(&sim->rng, 750)) {
        touched |= rng_chance(&sim->rng, 500) ? listed : (unsigned)rng_next(&sim->rng) & listed;
    }
    unsigned restored = accident != ACCIDENT_RESTORED ? 0
                        : rng_chance(&sim->rng, 500)
                            ? touched
                            : (touched & (unsigned)rng_next(&sim->rng)) | 1u << victim->idx;
    sim->accidents++;
    sim_note(sim, "accident", (uint64_t)accident, (uint64_t)touched << 32 | restored);
    stop(sim, touched, true);
    for (unsigned i = 0; i < sim->config.listed; i++) {
        if (has(restored, i)) {
            restore(&sim->nodes[i]);
        }
    }
    if (accident == ACCIDENT_FOREIGN) {
        put_back_spare_disk(victim);
    }
    bool isolated = rng_chance(&sim->rng, 250);
    cut(victim, isolated);
    start(sim, touched);
    pass(sim, rng_below(&sim->rng, 2 * (uint64_t)FAULT_MS_MAX));
    cut(victim, false);
    disturb(sim);
    pass(sim, CALM_MS);
    check_outcome(sim, touched);
    repair(sim, restored, touched);
}

static void pass(struct sim *sim, uint64_t ms)
{
    for (uint64_t passed = 0; passed <= ms && sim->failure[0] == '\0'; passed += STEP_MS) {
        sim_split_check_look(sim);
        if (sim->clock.now_ns / SIM_MS % DIAL_MS < STEP_MS) {
            sim_inquiry_dial_peers(sim);
        }
        sim_steps(sim, STEP_MS);
    }
}

static bool is_same_cluster(const struct sim_node *one, const struct sim_node *other)
{
    return one->node_id != 0 && other->node_id != 0 &&
           memcmp(one->identity.id, other->identity.id, CLUSTER_ID_LEN) == 0;
}

/* Waits until these machines are members of one cluster, each grants, and none reports another. */
static void form(struct sim *sim, unsigned machines)
{
    uint64_t since_ns = sim->clock.now_ns;
    for (unsigned ms = 0; ms < FORM_MS_MAX && sim->failure[0] == '\0'; ms += STEP_MS) {
        bool formed = true;
        for (unsigned i = 0; i < sim->config.nodes && formed; i++) {
            const struct sim_node *node = &sim->nodes[i];
            formed = !has(machines, i) ||
                     (is_same_cluster(node, &sim->nodes[0]) && sim_glue_is_member(node) &&
                      sim_split_check_granted_ns(node) > since_ns &&
                      cluster_conflict(node->self) == nullptr);
        }
        if (formed) {
            return;
        }
        pass(sim, 0);
    }
    sim_fail(sim, "the machines %#x did not become one cluster in %u s", machines,
             FORM_MS_MAX / 1000);
}

/* They become standbys or spares of a list of three, and voters beside a list of one. */
static void add_unlisted(struct sim *sim)
{
    if (sim->config.nodes == sim->config.listed || sim->failure[0] != '\0') {
        return;
    }
    sim->founded = true;
    while (sim_trust_token(sim).len == 0 && sim->failure[0] == '\0') {
        sim_trust_look(sim);
        pass(sim, 0);
    }
    unsigned all = first_machines(sim->config.nodes);
    start(sim, all & ~first_machines(sim->config.listed));
    sim_members_design(&sim->nodes[0]);
    form(sim, all);
    pass(sim, FAULT_MS_MAX);
}

static void stop(struct sim *sim, unsigned machines, bool empties)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (has(machines, i) && sim->nodes[i].replica != nullptr) {
            sim_kill(&sim->nodes[i]);
        }
        if (has(machines, i) && empties) {
            sim_lose_disk(&sim->nodes[i]);
        }
    }
}

/* At once, or one after the other. */
static void start(struct sim *sim, unsigned machines)
{
    uint64_t pause_ms_max = rng_chance(&sim->rng, 500) ? 1 : FAULT_MS_MAX / 2;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (has(machines, i)) {
            sim_start(&sim->nodes[i]);
            sim_split_check_disturb(sim);
            pass(sim, rng_below(&sim->rng, pause_ms_max));
        }
    }
}

static void restore(struct sim_node *node)
{
    struct sim *sim = node->sim;
    node->offline = true;
    cut(node, true);
    sim_start(node);
    sim_glue_found(node);
    sim_turn_soon(node);
    while ((!node->view.serving || node->view.bootstrapping) && sim->failure[0] == '\0') {
        pass(sim, 0);
    }
    sim_kill(node);
    cut(node, false);
    node->offline = false;
}

/* The disk that sim_copy_machine() has put aside. */
static void put_back_spare_disk(struct sim_node *node)
{
    struct sim_node *spare = &node->sim->nodes[node->sim->config.nodes];
    node->node_id = spare->node_id;
    node->identity = spare->identity;
    node->log_files = spare->log_files;
    fake_disk_copy(node->disk, spare->disk);
    sim_seams_copy(node, spare);
}

/* Cuts the machine off from all others, or ends that. */
static void cut(struct sim_node *node, bool cuts)
{
    struct sim *sim = node->sim;
    bool changes = false;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        changes = changes || (sim->network.ways[i][node->idx].cuts > 0) != cuts;
        sim->network.ways[i][node->idx].cuts = cuts ? 1 : 0;
        sim->network.ways[node->idx][i].cuts = cuts ? 1 : 0;
    }
    if (changes) {
        sim_network_changed(sim);
        sim_split_check_disturb(sim);
    }
}

/* The simulated disk does not keep the list of founders, so a founder is killed only once its
 * cluster is born. tests/cluster/membership/test_formation.py kills it at each earlier step. */
static void disturb(struct sim *sim)
{
    for (uint64_t left = rng_below(&sim->rng, FAULTS_MAX); left > 0; left--) {
        struct sim_node *node = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
        uint64_t ms = rng_below(&sim->rng, FAULT_MS_MAX);
        uint64_t kind = rng_below(&sim->rng, 3);
        if (kind == 0 && !node->view.bootstrapping) {
            sim_kill(node);
            pass(sim, ms);
            start(sim, 1u << node->idx);
        } else if (kind == 1) {
            sim_pause(node);
            sim_split_check_disturb(sim);
            pass(sim, ms);
            sim_resume(node);
            sim_split_check_disturb(sim);
        } else {
            cut(node, true);
            pass(sim, ms);
            cut(node, false);
        }
    }
}

static bool grants(const struct sim_node *node)
{
    return node->sim->clock.now_ns - sim_split_check_granted_ns(node) < FAULT_MS_MAX * SIM_MS;
}

static void check_outcome(struct sim *sim, unsigned touched)
{
    unsigned listed = sim->config.listed;
    bool minority = 2 * (unsigned)__builtin_popcount(touched) < listed;
    unsigned granting = 0;
    for (unsigned i = 0; i < sim->config.nodes && sim->failure[0] == '\0'; i++) {
        const struct sim_node *node = &sim->nodes[i];
        if (minority && !has(touched, i) && !grants(node)) {
            sim_fail(sim, "a wrong minority has stopped node %u", i);
        }
        granting |= grants(node) ? 1u << i : 0;
    }
    for (unsigned i = 0; i < sim->config.nodes && sim->failure[0] == '\0'; i++) {
        const struct sim_node *node = &sim->nodes[i];
        for (unsigned k = 0; k < sim->config.nodes; k++) {
            if (has(granting, i) && has(granting, k) && !is_same_cluster(node, &sim->nodes[k]) &&
                node->view.leader && cluster_conflict(node->self) == nullptr) {
                sim_fail(sim, "the leader %u does not report the cluster of node %u", i, k);
            }
        }
    }
}

/* Keeps the cluster that has a majority of the list, else one restored node, else none; and empties
 * the other machines. Unlisted machines are switched off unless the first cluster stays. */
static void repair(struct sim *sim, unsigned restored, unsigned touched)
{
    unsigned count = sim->config.listed;
    unsigned listed = first_machines(count);
    if (sim->failure[0] != '\0') {
        return;
    }
    unsigned kept = 0;
    for (unsigned i = 0; i < count; i++) {
        unsigned fellows = 0;
        for (unsigned k = 0; k < count; k++) {
            fellows |= is_same_cluster(&sim->nodes[i], &sim->nodes[k]) ? 1u << k : 0;
        }
        if (grants(&sim->nodes[i]) || (kept == 0 && has(restored, i))) {
            kept = fellows;
        }
    }
    if (2 * (unsigned)__builtin_popcount(touched) > count) {
        stop(sim, ~listed, true);
    }
    stop(sim, listed & ~kept, true);
    start(sim, listed & ~kept);
    form(sim, listed);
}
