/* The table of accidents, and whose turn it is. */
#include "tests/sim/sim_accidents.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "tests/sim/sim_candidate.h"
#include "tests/sim/sim_dates.h"
#include "tests/sim/sim_logs.h"
#include "tests/sim/sim_snapshot_damage.h"
#include "tests/sim/sim_twin.h"

#define PAUSE_MS_MAX 1000u /* between two accidents */
#define RETRY_MS     50u   /* after one that made no sense */

struct accident {
    const char *name;
    /* The first step, on a node that was drawn by chance and may be down. False: the accident makes
     * no sense now, and nothing was done. True: some step calls sim_accident_end(). */
    bool (*begin)(struct sim_node *node);
};

struct step {
    struct sim_node *node;
    void (*run)(struct sim_node *node);
};

static void draw_accident(struct sim_node *any);
static void on_step(void *arg);

static const struct accident accidents[] = {
    {"damaged_log", sim_logs_damage},   {"torn_logs", sim_logs_tear_all},
    {"rollback", sim_logs_roll_back},   {"snapshot", sim_snapshot_damage_begin},
    {"twin", sim_twin_begin},           {"dates", sim_dates_begin},
    {"candidate", sim_candidate_begin},
};

#define ACCIDENT_COUNT (sizeof accidents / sizeof accidents[0])

bool sim_accidents_known(const char *name)
{
    bool known = strcmp(name, "all") == 0;
    for (size_t idx = 0; idx < ACCIDENT_COUNT; idx++) {
        known = known || strcmp(name, accidents[idx].name) == 0;
    }
    return known;
}

void sim_accidents_begin(struct sim *sim)
{
    sim->accidents_on = sim->config.accidents != nullptr;
    if (sim->accidents_on) {
        sim_accident_end(sim);
    }
}

void sim_accidents_heal(struct sim *sim)
{
    sim->accidents_on = false;
    sim_twin_end(sim);
    sim_dates_correct(sim);
}

void sim_accidents_finish(struct sim *sim)
{
    const char *wanted = sim->config.accidents;
    if (wanted != nullptr && (strcmp(wanted, "all") == 0 || strcmp(wanted, "rollback") == 0)) {
        sim_logs_roll_back_majority(sim);
    }
}

void sim_accident_then(struct sim_node *node, uint64_t ms, void (*step)(struct sim_node *node))
{
    struct step *next = malloc(sizeof *next);
    CHECK(next != nullptr);
    *next = (struct step){.node = node, .run = step};
    fake_clock_schedule(&node->sim->clock, node->sim->clock.now_ns + ms * SIM_MS, on_step, next);
}

void sim_accident_end(struct sim *sim)
{
    sim_accident_then(&sim->nodes[0], 1 + rng_below(&sim->rng, PAUSE_MS_MAX), draw_accident);
}

void sim_accident_kill(struct sim_node *node)
{
    if (node->replica != nullptr) {
        node->paused = false;
        sim_kill(node);
    }
}

void sim_accident_start(struct sim_node *node)
{
    if (node->replica == nullptr) {
        sim_start(node);
    }
}

static void draw_accident(struct sim_node *any)
{
    struct sim *sim = any->sim;
    const char *wanted = sim->config.accidents;
    size_t idx = rng_below(&sim->rng, ACCIDENT_COUNT);
    struct sim_node *node = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
    if ((strcmp(wanted, "all") != 0 && strcmp(wanted, accidents[idx].name) != 0) ||
        !accidents[idx].begin(node)) {
        sim_accident_then(any, RETRY_MS, draw_accident);
        return;
    }
    sim->accidents++;
    sim->disturbed_ns = sim->clock.now_ns;
    sim_note(sim, accidents[idx].name, node->idx, sim->accidents);
}

static void on_step(void *arg)
{
    struct step step = *(struct step *)arg;
    free(arg);
    const struct sim *sim = step.node->sim;
    if (sim->accidents_on && sim->failure[0] == '\0') {
        step.run(step.node);
    }
}
