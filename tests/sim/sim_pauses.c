/* Pauses and quiet times take turns. Both begin at a look, which the simulator takes often. */
#include "tests/sim/sim_pauses.h"

#include "tests/sim/sim.h"
#include "tests/sim/sim_faults.h"

#define LOOK_NS (100 * SIM_MS)
/* The watchdog's 2 s and a failover. */
#define READY_AFTER_NS (3500 * SIM_MS)
/* And the longest deadline of a call that was made before then. */
#define SERVES_AFTER_NS (READY_AFTER_NS + 5000 * SIM_MS)

static void change(struct sim *sim)
{
    struct sim_pauses *pauses = &sim->pauses;
    unsigned nodes = sim->config.nodes;
    unsigned disks = 0;
    uint64_t lasts_ms = 100 + rng_below(&sim->rng, rng_chance(&sim->rng, 500) ? 3000 : 14000);
    if (pauses->disks == 0) {
        int leader = sim_leader(sim);
        bool hits_leader = leader >= 0 && rng_chance(&sim->rng, 500);
        disks = 1u << (hits_leader ? (unsigned)leader : rng_below(&sim->rng, nodes));
        disks |= rng_chance(&sim->rng, 300) ? 1u << rng_below(&sim->rng, nodes) : 0;
        disks |= rng_chance(&sim->rng, 200) ? (1u << nodes) - 1 : 0;
        lasts_ms += rng_chance(&sim->rng, 150) ? rng_below(&sim->rng, 180000) : 0;
    }
    for (unsigned i = 0; i < nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        if ((pauses->disks >> i & 1) != 0) {
            sim_faults_disk_normal(node);
        } else if ((disks >> i & 1) != 0 && node->replica != nullptr) {
            node->disk_odd = true;
            fake_disk_stall(node->disk, true);
        }
    }
    sim_note(sim, "disks", disks, lasts_ms);
    pauses->disks = disks;
    pauses->changed_ns = sim->clock.now_ns;
    pauses->next_ns = sim->clock.now_ns + lasts_ms * SIM_MS;
    sim->disturbed_ns = sim->clock.now_ns;
}

/* Returns true if the voters with a disk are a majority in the view of each such voter. */
static bool has_quorum(const struct sim *sim)
{
    bool found = false;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct replica_member members[REPLICA_MEMBERS_MAX];
        unsigned count = replica_members(sim->nodes[i].replica, members);
        if ((sim->pauses.disks >> i & 1) != 0 || !sim_keeps_log(&sim->nodes[i])) {
            continue;
        }
        int margin = 0;
        for (unsigned at = 0; at < count; at++) {
            for (unsigned peer = 0; peer < sim->config.nodes; peer++) {
                if (members[at].role == ROLE_VOTER && members[at].id == sim->nodes[peer].node_id) {
                    margin += (sim->pauses.disks >> peer & 1) != 0 ? -1 : 1;
                }
            }
        }
        if (margin <= 0) {
            return false;
        }
        found = true;
    }
    return found;
}

static void judge(struct sim *sim)
{
    struct sim_report report;
    sim_report(sim, &report);
    uint64_t failed = report.unknown + report.unavailable - sim->pauses.failed_calls;
    sim->pauses.failed_calls += failed;
    uint64_t since_ns = has_quorum(sim) ? sim->clock.now_ns - sim->pauses.changed_ns : 0;
    if (since_ns > SERVES_AFTER_NS && failed > 0) {
        sim_fail(sim, "a call failed, though only the disks %x pause", sim->pauses.disks);
    }
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct dispatch_view known;
        dispatch_view(sim->nodes[i].dispatch, &known);
        struct replica_view view;
        replica_view(sim->nodes[i].replica, &view);
        if (since_ns > READY_AFTER_NS && !known.ready) {
            sim_fail(sim, "node %u is not ready, though only the disks %x pause", i,
                     sim->pauses.disks);
        }
        /* Until the watchdog fires, a node that catches up may receive any number of entries. */
        uint64_t *stalled_index = &sim->pauses.stalled_indexes[i];
        if (view.disk_stalled && *stalled_index != 0 && view.last_index > *stalled_index) {
            sim_fail(sim, "node %u keeps ever more entries that it cannot write", i);
        }
        *stalled_index = view.disk_stalled ? view.last_index : 0;
    }
}

void sim_pauses_begin(struct sim *sim)
{
    sim->pauses = (struct sim_pauses){
        .running = sim->config.pauses,
        .changed_ns = sim->clock.now_ns,
        .next_ns = sim->clock.now_ns + 1000 * SIM_MS,
    };
}

void sim_pauses_look(struct sim *sim)
{
    struct sim_pauses *pauses = &sim->pauses;
    if (!pauses->running || sim->clock.now_ns < pauses->looked_ns + LOOK_NS) {
        return;
    }
    pauses->looked_ns = sim->clock.now_ns;
    if (!sim->config.faults && sim->failure[0] == '\0') {
        judge(sim);
    }
    if (sim->clock.now_ns >= pauses->next_ns) {
        change(sim);
    }
}

void sim_pauses_end(struct sim *sim)
{
    sim->pauses.running = false;
}
