/* The seed draws a plan. The run then advances in steps, and pauses and resumes nodes between them.
 */
#include "tests/sim/sim_trouble.h"

#include <inttypes.h>
#include <string.h>

#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_holders.h"

#define STEP_MS           10u
#define TTL_MS            10000u
#define RUN_MS            50u /* between two pauses */
#define PAUSE_MS_MAX      750u
#define SYNC_MS_MAX       1000u
#define ROUND_TRIP_MS_MAX 400u
#define ELECTIONS_MAX     5u

#define BUSY_FAILOVER_SYNC_MS_MAX 920u /* see is_loss_expected() */

enum loss {
    LOSS_NONE,
    LOSS_EARLY, /* the leader is killed before the trouble begins */
    LOSS_KILL,
    LOSS_HANG,
    LOSS_COUNT,
};

/* Sets of nodes have a bit for each. */
struct plan {
    unsigned pausing;
    uint64_t pause_ms;
    bool pauses_together;
    unsigned syncing;
    uint64_t sync_ms;
    unsigned distant;
    uint64_t round_trip_ms;
    uint32_t ttl_ms;
    bool has_tenant;
    enum loss loss;
    uint64_t loss_ms;
};

static unsigned draw_nodes(struct sim *sim)
{
    unsigned all = (1u << sim->config.nodes) - 1;
    return rng_chance(&sim->rng, 400) ? all : 1 + (unsigned)rng_below(&sim->rng, all);
}

static uint64_t draw_ms(struct sim *sim, uint64_t most_ms)
{
    return most_ms - rng_below(&sim->rng, 1 + most_ms * 2 / 3);
}

/* A plan has one kind of trouble at full strength, or all three at a third of it. */
static struct plan draw_plan(struct sim *sim)
{
    static const unsigned mixes[][3] = {{3, 0, 0}, {0, 3, 0}, {0, 0, 3}, {1, 1, 1}};
    const unsigned *thirds = mixes[rng_below(&sim->rng, sizeof mixes / sizeof mixes[0])];
    struct plan plan = {.ttl_ms = TTL_MS};
    plan.pause_ms = draw_ms(sim, PAUSE_MS_MAX * thirds[0] / 3);
    plan.pausing = plan.pause_ms > 0 ? draw_nodes(sim) : 0;
    plan.sync_ms = draw_ms(sim, SYNC_MS_MAX * thirds[1] / 3);
    plan.syncing = plan.sync_ms > 0 ? draw_nodes(sim) : 0;
    plan.round_trip_ms = draw_ms(sim, ROUND_TRIP_MS_MAX * thirds[2] / 3);
    plan.distant = plan.round_trip_ms > 0 ? draw_nodes(sim) : 0;
    plan.has_tenant = rng_chance(&sim->rng, 500);
    plan.loss = (enum loss)rng_below(&sim->rng, LOSS_COUNT);
    plan.loss_ms = 1000 + rng_below(&sim->rng, 17000);
    return plan;
}

/* Some seeds give all nodes stronger trouble, and nothing else. */
static struct plan choose_plan(struct sim *sim)
{
    unsigned all = (1u << sim->config.nodes) - 1;
    switch (sim->config.seed % 19) {
    case 0:
        return (struct plan){.syncing = all, .sync_ms = 2500, .ttl_ms = 3 * TTL_MS};
    case 1:
        return (struct plan){.distant = all, .round_trip_ms = 1200, .ttl_ms = TTL_MS};
    case 2:
        return (struct plan){.pausing = all,
                             .pause_ms = 4000,
                             .pauses_together = true,
                             .ttl_ms = TTL_MS,
                             .loss = LOSS_EARLY};
    default:
        return draw_plan(sim);
    }
}

/* Returns the running node with the highest term. Within a term it prefers the leader. */
static struct sim_node *newest_node(struct sim *sim)
{
    struct sim_node *newest = &sim->nodes[0];
    for (unsigned i = 1; i < sim->config.nodes; i++) {
        const struct replica_view *view = &sim->nodes[i].view;
        if (view->term + (view->leader ? 1 : 0) > newest->view.term) {
            newest = &sim->nodes[i];
        }
    }
    return newest;
}

static void lose_leader(struct sim *sim, struct plan *plan)
{
    struct sim_node *leader = newest_node(sim);
    sim_note(sim, "loss", leader->idx, plan->loss);
    sim_holders_excuse(leader);
    plan->pausing &= ~(1u << leader->idx);
    if (plan->loss != LOSS_HANG) {
        leader->paused = false;
        sim_kill(leader);
    } else if (!leader->paused) {
        sim_pause(leader);
    }
}

/* Pauses a running node, or resumes a paused one. Returns the time until its next change. */
static uint64_t toggle_pause(struct sim_node *node, const struct plan *plan)
{
    sim_note(node->sim, node->paused ? "resume" : "pause", node->idx, 0);
    if (node->paused) {
        sim_resume(node);
        return RUN_MS;
    }
    sim_pause(node);
    return plan->pauses_together ? plan->pause_ms : draw_ms(node->sim, plan->pause_ms);
}

/* An expected failure. Libraft's backend starts a write with the first entry that it gets, so a
 * burst that fills several entries takes two syncs. A renewal behind it, and an election, then wait
 * for one sync more. With the loss of the leader that makes 7 syncs and an eighth. A holder has
 * 6,567 ms for them, from the start of its renewal to its local deadline. */
static bool is_loss_expected(const struct plan *plan, uint64_t now_ms)
{
    return plan->has_tenant && plan->loss >= LOSS_KILL && now_ms >= plan->loss_ms &&
           plan->sync_ms > BUSY_FAILOVER_SYNC_MS_MAX;
}

static void add_plan_to_failure(struct sim *sim, const struct plan *plan, uint64_t elections)
{
    static const char *const losses[] = {"stays", "was killed before", "is killed", "hangs"};
    size_t len = strlen(sim->failure);
    (void)snprintf(sim->failure + len, sizeof sim->failure - len,
                   "; %" PRIu64 " elections, pauses of %" PRIu64 " ms at %x, syncs of %" PRIu64
                   " ms at %x, round trips of %" PRIu64 " ms at %x,%s the leader %s",
                   elections, plan->pause_ms, plan->pausing, plan->sync_ms, plan->syncing,
                   plan->round_trip_ms, plan->distant, plan->has_tenant ? " a tenant," : "",
                   losses[plan->loss]);
}

void sim_trouble_run(struct sim *sim, uint64_t seconds)
{
    struct plan plan = choose_plan(sim);
    sim_steps(sim, RUN_MS); /* until the last promotion is committed */
    sim_holders_begin(sim, plan.ttl_ms, plan.has_tenant);
    if (plan.loss == LOSS_EARLY) {
        lose_leader(sim, &plan);
    }
    sim_steps(sim, plan.ttl_ms / 3); /* until all hold their leases */
    uint64_t first_term = newest_node(sim)->view.term;
    sim_faults_set_delays(sim, plan.syncing, plan.sync_ms, plan.distant, plan.round_trip_ms);
    uint64_t toggle_ms[SIM_NODES_MAX] = {0};
    for (uint64_t ms = 0; ms < seconds * 1000 && sim->failure[0] == '\0'; ms += STEP_MS) {
        if (plan.loss >= LOSS_KILL && ms / STEP_MS == plan.loss_ms / STEP_MS) {
            lose_leader(sim, &plan);
        }
        for (unsigned i = 0; i < sim->config.nodes; i++) {
            if ((plan.pausing >> i & 1) != 0 && ms >= toggle_ms[i]) {
                toggle_ms[i] = ms + toggle_pause(&sim->nodes[i], &plan);
            }
        }
        sim_steps(sim, STEP_MS);
        const char *loser = sim_holders_loser(sim);
        if (loser != nullptr && is_loss_expected(&plan, ms)) {
            (void)printf("expected failure: in seed %" PRIu64 ", %s has lost its lease\n",
                         sim->config.seed, loser);
            break;
        }
        if (loser != nullptr) {
            sim_fail(sim, "%s has lost its lease", loser);
        }
    }
    uint64_t elections = newest_node(sim)->view.term - first_term;
    if (elections > ELECTIONS_MAX) {
        sim_fail(sim, "too many elections");
    }
    if (sim->failure[0] != '\0') {
        add_plan_to_failure(sim, &plan, elections);
    }
    sim_holders_end(sim);
    sim_faults_set_delays(sim, 0, 0, plan.distant, plan.round_trip_ms);
    sim_steps(sim, 2 * plan.sync_ms + plan.round_trip_ms); /* what is under way is still slow */
}
