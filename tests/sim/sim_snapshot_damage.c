/* The follower stays down until the leader has compacted the entries that it lacks. */
#include "tests/sim/sim_snapshot_damage.h"

#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_faults.h"

#define LOOK_MS     100u
#define GIVE_UP     20u   /* per mille of the looks: the log may not grow at all */
#define CATCH_UP_MS 1500u /* the leader pauses for a second between two snapshots */

static void damage_when_behind(struct sim_node *node);
static void end_accident(struct sim_node *node);

bool sim_snapshot_damage_begin(struct sim_node *node)
{
    int leader = sim_leader(node->sim);
    if (sim_faults_snapshot_entries(node->sim) == 0 || leader < 0 ||
        (unsigned)leader == node->idx || node->replica == nullptr || !sim_keeps_log(node)) {
        return false;
    }
    sim_accident_kill(node);
    sim_accident_then(node, LOOK_MS, damage_when_behind);
    return true;
}

static void damage_when_behind(struct sim_node *node)
{
    struct sim *sim = node->sim;
    int leader = sim_leader(sim);
    struct fake_disk *disk = leader >= 0 ? sim->nodes[leader].disk : nullptr;
    if (disk != nullptr && fake_disk_first_index(disk) > fake_disk_last_index(node->disk) + 1) {
        fake_disk_damage_snapshot(disk, rng_below(&sim->rng, UINT32_MAX));
        sim_note(sim, "snapshot_damaged", (uint64_t)leader, fake_disk_snapshot_index(disk));
    } else if (node->replica == nullptr && !rng_chance(&sim->rng, GIVE_UP)) {
        sim_accident_then(node, LOOK_MS, damage_when_behind);
        return;
    }
    sim_accident_start(node);
    sim_accident_then(node, CATCH_UP_MS, end_accident);
}

static void end_accident(struct sim_node *node)
{
    sim_accident_end(node->sim);
}
