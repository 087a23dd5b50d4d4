/* Gives simulated machines wrong dates. */
#include "tests/sim/sim_dates.h"

#include <string.h>

#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_machine.h"
#include "tests/sim/sim_trust.h"

#define DAY_S  (24ll * 3600)
#define YEAR_S (365 * DAY_S)

#define STEP_MS_MAX 4000u /* two steps often outlast the 5 s after which a node renews */
#define DOWN_MS_MAX 500u

static int64_t draw_error_s(struct sim *sim);
static void use_wrong_date(struct sim_node *node);
static void correct(struct sim_node *node);
static void start_all(struct sim_node *node);

void sim_dates_before_bootstrap(struct sim *sim)
{
    const char *wanted = sim->config.accidents;
    if (wanted == nullptr || (strcmp(wanted, "all") != 0 && strcmp(wanted, "dates") != 0) ||
        rng_chance(&sim->rng, 500)) {
        return;
    }
    int64_t error_s = draw_error_s(sim);
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        sim_machine_set_date(i, error_s);
    }
}

bool sim_dates_begin(struct sim_node *node)
{
    struct sim *sim = node->sim;
    static const unsigned others_per_mille[] = {0, 500, 1000};
    unsigned per_mille = others_per_mille[rng_below(&sim->rng, 3)];
    int64_t error_s = draw_error_s(sim);
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (i == node->idx || rng_chance(&sim->rng, per_mille)) {
            sim_machine_set_date(i, error_s);
        }
    }
    sim_trust_drop_token(sim);
    sim_accident_then(node, rng_below(&sim->rng, STEP_MS_MAX), use_wrong_date);
    return true;
}

void sim_dates_correct(struct sim *sim)
{
    bool changed = false;
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        changed = sim_machine_set_date(i, 0) || changed;
    }
    if (changed) {
        sim_trust_drop_token(sim);
    }
}

/* Beyond a certificate's life, beyond a CA's, after 2106, and a clock that was never set. */
static int64_t draw_error_s(struct sim *sim)
{
    static const int64_t errors_s[] = {
        3 * DAY_S,  25 * DAY_S,  YEAR_S,  20 * YEAR_S,  90 * YEAR_S,
        -3 * DAY_S, -40 * DAY_S, -YEAR_S, -20 * YEAR_S, -(int64_t)SIM_MACHINE_START_S};
    return errors_s[rng_below(&sim->rng, sizeof errors_s / sizeof errors_s[0])];
}

static void use_wrong_date(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (rng_chance(&sim->rng, 500)) {
        sim_machine_run_on(node->idx);
        (void)sim_trust_rotate(node);
    } else {
        sim_accident_kill(node);
        sim_accident_start(node);
    }
    sim_accident_then(node, rng_below(&sim->rng, STEP_MS_MAX), correct);
}

/* Often a reboot corrects the date, so that no link is left over which to renew a certificate. */
static void correct(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (rng_chance(&sim->rng, 500)) {
            sim_accident_kill(&sim->nodes[i]);
        }
    }
    sim_dates_correct(sim);
    sim_accident_then(node, rng_below(&sim->rng, DOWN_MS_MAX), start_all);
}

static void start_all(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        sim_accident_start(&sim->nodes[i]);
    }
    sim_accident_end(sim);
}
