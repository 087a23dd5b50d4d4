/* The syncs of the voter that would campaign first become slow, and then the leader is killed. The
 * others' disks are quick, so their votes can arrive during the candidate's sync. */
#include "tests/sim/sim_candidate.h"

#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_faults.h"

#define SYNC_MS   300u
#define NOTICE_MS 1500u /* until the node has noticed that its syncs are slow */
#define LOOK_MS   2u
#define WAIT_NS   (1000 * SIM_MS) /* for its request, after the leader's death */
#define DOWN_MS   500u

static bool campaigns_first(const struct sim_node *node);
static void kill_leader(struct sim_node *node);
static void await_request(struct sim_node *node);
static void crash(struct sim_node *node);
static void end(struct sim_node *node);

bool sim_candidate_begin(struct sim_node *node)
{
    if (!campaigns_first(node) || node->disk_odd) {
        return false;
    }
    node->disk_odd = true;
    fake_disk_set_timing(node->disk, &(struct fake_disk_timing){.sync_ns = SYNC_MS * SIM_MS});
    sim_accident_then(node, NOTICE_MS, kill_leader);
    return true;
}

static bool is_voting_follower(const struct sim_node *node)
{
    return node->replica != nullptr && node->view.role == ROLE_VOTER && !node->view.leader;
}

static bool campaigns_first(const struct sim_node *node)
{
    for (unsigned i = 0; i < node->sim->config.nodes; i++) {
        const struct sim_node *other = &node->sim->nodes[i];
        if (is_voting_follower(other) && other->node_id < node->node_id) {
            return false;
        }
    }
    return is_voting_follower(node);
}

/* True if another node has stored a vote for this one, in a term that this one has not stored. */
static bool has_early_vote(const struct sim_node *node)
{
    for (unsigned i = 0; i < node->sim->config.nodes && node->replica != nullptr; i++) {
        const struct fake_disk *disk = node->sim->nodes[i].disk;
        if (disk != nullptr && fake_disk_vote(disk) == node->node_id &&
            fake_disk_term(disk) > fake_disk_term(node->disk)) {
            return true;
        }
    }
    return false;
}

static void kill_leader(struct sim_node *node)
{
    struct sim *sim = node->sim;
    int leader = sim_leader(sim);
    if (leader >= 0) {
        sim_accident_kill(&sim->nodes[leader]);
        sim_accident_then(&sim->nodes[leader], DOWN_MS, sim_accident_start);
    }
    sim->candidate_until_ns = sim->clock.now_ns + WAIT_NS;
    await_request(node);
}

static void await_request(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (has_early_vote(node)) {
        sim_accident_then(node, rng_below(&sim->rng, SYNC_MS / 2), crash);
    } else {
        sim_accident_then(node, LOOK_MS,
                          sim->clock.now_ns < sim->candidate_until_ns ? await_request : end);
    }
}

static void crash(struct sim_node *node)
{
    sim_note(node->sim, "candidate crashes", node->view.term, fake_disk_term(node->disk));
    sim_accident_kill(node);
    sim_accident_then(node, 1 + rng_below(&node->sim->rng, DOWN_MS), end);
}

static void end(struct sim_node *node)
{
    sim_accident_start(node);
    sim_faults_disk_normal(node);
    node->sim->disturbed_ns = node->sim->clock.now_ns;
    sim_accident_end(node->sim);
}
