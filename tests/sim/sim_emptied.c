/* The script runs outside of events. sim_lose_disk() chooses the files that are left, and sim.c
 * checks each node's id at the end of its turns. */
#include "tests/sim/sim_emptied.h"

#include "node/cluster/cluster.h"
#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_faults.h"

#define PAUSE_MS_MAX 1000u /* between two attempts to empty a directory */
#define JOIN_MS_MAX  30u   /* about as long as a join takes, so that a kill can meet each step */
#define KILLS_MAX    3u

/* Returns the id with which this node asks to join by token, or 0 if it does not ask. */
static uint64_t joining_id(const struct sim_node *node)
{
    bool asks = node->self != nullptr && node->node_id == 0 && node->question.len > 0;
    return asks ? keyring_node_id(node->self->keyring) : 0;
}

static void interrupt_join(struct sim_node *node)
{
    sim_steps(node->sim, rng_below(&node->sim->rng, JOIN_MS_MAX));
    uint64_t id = joining_id(node);
    sim_accident_kill(node);
    sim_accident_start(node);
    if (id != 0 && keyring_node_id(node->self->keyring) != id) {
        sim_fail(node->sim, "node %u repeats its join with another key", node->idx);
    }
}

void sim_emptied_run(struct sim *sim, uint64_t seconds)
{
    uint64_t end_ns = sim->clock.now_ns + seconds * 1000 * SIM_MS;
    while (sim->clock.now_ns < end_ns && sim->failure[0] == '\0') {
        sim_steps(sim, 1 + rng_below(&sim->rng, PAUSE_MS_MAX));
        if (!sim_faults_may_lose_disk(sim)) {
            continue;
        }
        struct sim_node *node = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
        sim->accidents++;
        sim->disturbed_ns = sim->clock.now_ns;
        sim_note(sim, "emptied", node->idx, node->node_id);
        sim_accident_kill(node);
        sim_lose_disk(node);
        sim_accident_start(node);
        for (uint64_t kills = rng_below(&sim->rng, KILLS_MAX); kills > 0; kills--) {
            interrupt_join(node);
        }
    }
}
