/* A limit's value is a hash of its name and the seed, so a new LIMIT needs no entry here. */
#include "tests/sim/sim_limits.h"

#include <string.h>

#include "fsm/base/hash.h"
#include "fsm/base/limit.h"
#include "node/dispatch/dispatch.h"
#include "node/router/router.h"
#include "tests/sim/sim.h"

#define PLACES_MAX 6u
#define PLACE_LEN  4096u /* of a limit in bytes; the clients' longest command fits */

/* Half of a small node's memory is its budget. A full table of the usual run costs about 16 KiB. */
#define MEMORY_LEN_MIN (12u * 1024u)
#define MEMORY_LEN_MAX (48u * 1024u)

static uint64_t limits_seed;        /* 0: nothing shrinks */
static uint64_t resubmissions_seen; /* of all nodes */
static uint64_t blocked_until_ns;   /* by a lost reply */

void sim_limits_begin(const struct sim *sim)
{
    limits_seed = sim->config.small_limits ? sim->config.seed + 1 : 0;
    resubmissions_seen = 0;
    blocked_until_ns = 0;
}

/* Half of the limits keep their value. If all were small, the first on a request's way would shield
 * the others. */
uint32_t limit_of(const char *name, uint32_t value)
{
    if (limits_seed == 0) {
        return value;
    }
    uint64_t places = 1 + hash64(limits_seed, name, strlen(name)) % (2 * PLACES_MAX);
    uint64_t small = places * (strstr(name, "_LEN_") != nullptr ? PLACE_LEN : 1);
    return places > PLACES_MAX ? value : (uint32_t)min_u64(small, value);
}

static void shrink(struct op *op, const char *name, uint64_t *setting, uint64_t base)
{
    unsigned idx = 0;
    CHECK(settings_find(slice_text(name), &idx));
    if (limit_of(name, UINT32_MAX) != UINT32_MAX) {
        *setting = base + limit_of(name, UINT32_MAX);
        op->settings_given |= 1u << idx;
    }
}

/* `removal_slice` and `tombstones_max` stay. The oracles expect a lease to be removed as soon as it
 * is due. */
void sim_limits_configure(struct op *op)
{
    shrink(op, "departures_max", &op->settings.departures_max, 0);
    /* Each node keeps a place, as under the least value that a cluster accepts. Nodes that evict
     * each other's origins could not settle their calls. */
    shrink(op, "origins_max", &op->settings.origins_max, SIM_NODES_MAX);
}

bool sim_limits_has_budget(void)
{
    return limit_of("memory", UINT32_MAX) != UINT32_MAX;
}

bool sim_limits_is_near_budget(const struct sim *sim)
{
    bool is_near = false;
    for (unsigned i = 0; sim_limits_has_budget() && i < sim->config.nodes; i++) {
        if (sim->nodes[i].dispatch != nullptr) {
            const struct memory_plan *plan = dispatch_memory(sim->nodes[i].dispatch);
            is_near = is_near || plan->used_len > plan->budget_len / 4 * 3;
        }
    }
    return is_near;
}

void sim_limits_note_lost_reply(const struct sim *sim)
{
    if (LIMIT(UNCONFIRMED_MAX) < UNCONFIRMED_MAX) {
        blocked_until_ns = sim->clock.now_ns + ROUTER_SILENCE_NS_MAX;
    }
}

bool sim_limits_have_delayed(const struct sim *sim)
{
    if (sim->clock.now_ns < blocked_until_ns) {
        return true;
    }
    if (!sim_limits_has_budget()) {
        return false;
    }
    uint64_t before = resubmissions_seen;
    resubmissions_seen = 0;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (sim->nodes[i].dispatch != nullptr) {
            struct dispatch_stats stats;
            dispatch_stats(sim->nodes[i].dispatch, &stats);
            resubmissions_seen += stats.resubmissions;
        }
    }
    return resubmissions_seen != before && sim_limits_is_near_budget(sim);
}

void sim_limits_set_memory(struct sim_node *node)
{
    if (!sim_limits_has_budget()) {
        return;
    }
    uint64_t own_hash = hash64(limits_seed, &node->idx, sizeof node->idx);
    uint64_t hash = own_hash % 3 == 0 ? own_hash : hash64(limits_seed, "all", 3);
    dispatch_set_memory(node->dispatch, MEMORY_LEN_MIN + hash % (MEMORY_LEN_MAX - MEMORY_LEN_MIN));
}

void sim_limits_check_settings(struct sim_node *node)
{
    if (!sim_limits_has_budget()) {
        return;
    }
    const struct settings *settings = fsm_settings(replica_fsm(node->replica));
    struct op configured = {.settings = settings_default()};
    sim_limits_configure(&configured);
    if (settings->tombstone_retention_ms != TOMBSTONE_RETENTION_MS_DEFAULT ||
        (settings->departures_max != DEPARTURES_MAX_DEFAULT &&
         settings->departures_max != configured.settings.departures_max)) {
        sim_fail(node->sim, "node %u has kept a setting that was lowered to make room", node->idx);
    }
}
