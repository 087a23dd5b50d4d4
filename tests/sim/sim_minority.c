/* The seed draws a plan: some rounds of trouble, and what happens to the leader after them. */
#include "tests/sim/sim_minority.h"

#include <inttypes.h>
#include <string.h>

#include "tests/sim/sim_check.h"
#include "tests/sim/sim_faults.h"

#define GAP_MS_MAX  1500u
#define STEP_MS     10u
#define WRITE_MS    50u    /* without a commit for this long, the leader is asked for an entry */
#define OUTAGE_MS   10000u /* a gap is measured up to this length */
#define FIRST_MS    200u   /* the first delay of trouble that grows */
#define REST_MS_MAX 2000u

enum symptom {
    SYMPTOM_PAUSES,
    SYMPTOM_SYNCS,
    SYMPTOM_DISTANCE,
};

static const struct {
    const char *name;
    uint64_t most_ms;
} symptoms[] = {{"pauses", 4000}, {"syncs", 1000}, {"round trips", 400}};

enum ending {
    ENDING_HANG,
    ENDING_KILL,
    ENDING_TRANSFER,
    ENDING_STALE_CANDIDATE,
    ENDING_COUNT,
};

struct run {
    struct sim *sim;
    unsigned sick; /* a bit for each node */
    bool hits_leader;
    enum symptom symptom;
    uint64_t delay_ms; /* at full strength */
    bool grows;
    uint64_t between_ms; /* two rounds */
    enum ending ending;

    const char *phase;
    uint64_t index;  /* of the last commit */
    uint64_t gap_ms; /* since then */
};

/* --- the check */

static void step(struct run *run)
{
    struct sim *sim = run->sim;
    int leader = sim_leader(sim);
    if (leader >= 0 && run->gap_ms % WRITE_MS == WRITE_MS - STEP_MS) {
        (void)replica_request_entry(sim->nodes[leader].replica);
        sim_turn_soon(&sim->nodes[leader]);
    }
    sim_steps(sim, STEP_MS);
    run->gap_ms += STEP_MS;
    if (sim_check_entries(sim) == run->index && run->gap_ms < OUTAGE_MS) {
        return;
    }
    if (run->gap_ms > GAP_MS_MAX) {
        sim_fail(sim, "a healthy quorum committed nothing for %" PRIu64 " ms %s", run->gap_ms,
                 run->phase);
    }
    run->index = sim_check_entries(sim);
    run->gap_ms = 0;
}

static void advance(struct run *run, uint64_t length_ms)
{
    for (uint64_t ms = 0; ms < length_ms; ms += STEP_MS) {
        step(run);
    }
}

/* Waits for the next commit, and returns the leader. Returns NULL if the run has failed. */
static struct sim_node *await_commit(struct run *run)
{
    struct sim *sim = run->sim;
    while (sim->failure[0] == '\0') {
        step(run);
        if (run->gap_ms == 0 && sim_leader(sim) >= 0) {
            return &sim->nodes[sim_leader(sim)];
        }
    }
    return nullptr;
}

/* --- the trouble */

static bool is_sick(const struct run *run, unsigned idx)
{
    return (run->sick >> idx & 1) != 0;
}

static void draw_plan(struct run *run, const struct sim_node *leader)
{
    struct sim *sim = run->sim;
    struct rng *rng = &sim->rng;
    run->symptom = rng_chance(rng, 500)   ? SYMPTOM_PAUSES
                   : rng_chance(rng, 700) ? SYMPTOM_SYNCS
                                          : SYMPTOM_DISTANCE;
    uint64_t most_ms = symptoms[run->symptom].most_ms;
    run->delay_ms = most_ms - rng_below(rng, most_ms * 3 / 4);
    run->grows = rng_chance(rng, 500);
    if (run->symptom == SYMPTOM_PAUSES && !run->grows) {
        run->delay_ms /= 2; /* a longer silence closes the link, and the peers do not measure it */
    }
    run->between_ms = 50 + rng_below(rng, 400);
    run->ending = (enum ending)rng_below(rng, ENDING_COUNT);
    run->hits_leader = rng_chance(rng, 300);
    run->sick = run->hits_leader ? 1u << leader->idx : 0;
    unsigned gone = 0;
    uint64_t count = 1 + rng_below(rng, (sim_voters(leader, &gone) - 1) / 2);
    for (uint64_t drawn = run->hits_leader ? 1 : 0; drawn < count;) {
        const struct sim_node *node = &sim->nodes[rng_below(rng, sim->config.nodes)];
        if (node != leader && node->view.role == ROLE_VOTER && !is_sick(run, node->idx)) {
            run->sick |= 1u << node->idx;
            drawn++;
        }
    }
}

/* Gives the sick nodes their symptom, or takes it away if `delay_ms` is 0. */
static void set_delay(struct run *run, uint64_t delay_ms)
{
    struct sim *sim = run->sim;
    sim_note(sim, "sick", run->sick, delay_ms);
    sim_faults_set_delays(sim, run->sick, run->symptom == SYMPTOM_SYNCS ? delay_ms : 0, run->sick,
                          run->symptom == SYMPTOM_DISTANCE ? delay_ms : 0);
    for (unsigned i = 0; run->symptom == SYMPTOM_PAUSES && i < sim->config.nodes; i++) {
        if (is_sick(run, i) && delay_ms > 0) {
            sim_pause(&sim->nodes[i]);
        } else if (is_sick(run, i) && sim->nodes[i].paused) {
            sim_resume(&sim->nodes[i]);
        }
    }
}

static void play_rounds(struct run *run, unsigned count, uint64_t delay_ms)
{
    for (unsigned i = 0; i < count && run->sim->failure[0] == '\0'; i++) {
        set_delay(run, delay_ms);
        advance(run, delay_ms);
        if (run->symptom == SYMPTOM_PAUSES) {
            set_delay(run, 0);
        }
        advance(run, run->between_ms);
    }
}

/* --- the endings */

static void on_transferred(void *ctx, enum status status)
{
    sim_note(ctx, "transferred", (uint64_t)status, 0);
}

/* The successor's next round begins before, during or after its election. */
static void transfer(struct run *run)
{
    struct sim *sim = run->sim;
    struct sim_node *leader = await_commit(run);
    run->phase = "after a transfer to a sick node";
    for (unsigned i = 0; leader != nullptr && i < sim->config.nodes; i++) {
        if (is_sick(run, i) && replica_transfer(leader->replica, sim->nodes[i].node_id,
                                                on_transferred, sim) == STATUS_OK) {
            sim_note(sim, "transfer", leader->idx, i);
            sim_turn_soon(leader);
            break;
        }
    }
    sim_steps(sim, rng_chance(&sim->rng, 500) ? 0 : rng_below(&sim->rng, STEP_MS));
    play_rounds(run, 2, run->delay_ms);
}

/* Returns the first node that begins a term after the leader's, before it has told any other. */
static struct sim_node *await_candidate(struct sim *sim, const struct sim_node *leader)
{
    uint64_t end_ns = sim->clock.now_ns + GAP_MS_MAX * SIM_MS;
    while (fake_clock_step(&sim->clock, end_ns)) {
        for (unsigned i = 0; i < sim->config.nodes; i++) {
            if (sim->nodes[i].view.term > leader->view.term) {
                return &sim->nodes[i];
            }
        }
    }
    sim_fail(sim, "nobody campaigned for %u ms after the leader hung", GAP_MS_MAX);
    return nullptr;
}

/* A candidate pauses after its pre-vote, and the leader commits without it and dies. */
static void leave_stale_candidate(struct run *run, struct sim_node *leader)
{
    sim_pause(leader);
    struct sim_node *candidate = await_candidate(run->sim, leader);
    if (candidate == nullptr) {
        return;
    }
    sim_note(run->sim, "candidate", candidate->idx, 0);
    sim_pause(candidate);
    sim_resume(leader);
    advance(run, 2 * WRITE_MS);
    sim_kill(leader);
    sim_resume(candidate);
}

/* The sick nodes have recovered by then, so they belong to the healthy quorum. */
static void lose_leader(struct run *run)
{
    set_delay(run, 0);
    uint64_t under_way_ms = run->symptom == SYMPTOM_PAUSES ? 0 : 2 * run->delay_ms;
    advance(run, under_way_ms + rng_below(&run->sim->rng, REST_MS_MAX));
    struct sim_node *leader = await_commit(run);
    if (leader == nullptr) {
        return;
    }
    sim_note(run->sim, "loss", leader->idx, run->ending);
    if (run->ending == ENDING_HANG) {
        run->phase = "after the leader hung";
        sim_pause(leader);
    } else if (run->ending == ENDING_KILL) {
        run->phase = "after the leader died";
        sim_kill(leader);
    } else {
        run->phase = "after a candidate fell behind and the leader died";
        leave_stale_candidate(run, leader);
    }
}

void sim_minority_run(struct sim *sim)
{
    struct run run = {.sim = sim, .phase = "during the trouble"};
    advance(&run, 2 * WRITE_MS); /* until the last promotion is committed */
    const struct sim_node *leader = await_commit(&run);
    if (leader == nullptr) {
        return;
    }
    draw_plan(&run, leader);
    for (uint64_t ms = FIRST_MS; run.grows && ms < run.delay_ms; ms = ms * 7 / 4) {
        play_rounds(&run, ms == FIRST_MS ? 3 : 2, ms);
    }
    play_rounds(&run, 3, run.delay_ms);
    if (run.ending == ENDING_TRANSFER) {
        transfer(&run);
    } else {
        lose_leader(&run);
    }
    advance(&run, GAP_MS_MAX);
    (void)await_commit(&run);
    size_t len = strlen(sim->failure);
    if (len > 0) {
        (void)snprintf(sim->failure + len, sizeof sim->failure - len,
                       "; %s %s %" PRIu64 " ms at %x, %s the first leader",
                       symptoms[run.symptom].name, run.grows ? "growing to" : "of", run.delay_ms,
                       run.sick, run.hits_leader ? "with" : "without");
    }
    sim_faults_set_delays(sim, 0, 0, 0, 0);
    sim_steps(sim, run.symptom == SYMPTOM_PAUSES ? 0 : 2 * run.delay_ms);
}
