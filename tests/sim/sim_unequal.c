/* What a seed fixes for the whole run comes from a generator of its own, so a change elsewhere in
 * the simulator leaves each seed the same nodes. */
#include "tests/sim/sim_unequal.h"

#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "raft/timing/timeouts.h"
#include "raft/wire/message_codec.h"
#include "tests/sim/sim_faults.h"

/* Draws one of the arguments after `rng`. */
#define PICK(rng, ...)                                                                             \
    pick(rng, (const unsigned[]){__VA_ARGS__}, sizeof((unsigned[]){__VA_ARGS__}) / sizeof(unsigned))

/* A message with this many entries is part of a catch-up. The usual load puts a few into one. */
#define CATCH_UP_ENTRIES 32u

/* The least time between two aimed faults, so that some catch-ups get through. */
#define AIM_INTERVAL_NS (300 * SIM_MS)

/* What makes one node differ. The first five are fields of struct replica_config, where 0 selects
 * the default. The others are the longest delays that the node draws. */
struct traits {
    unsigned snapshot_entries;
    unsigned trailing_entries;
    unsigned snapshot_slice_len;
    unsigned tick_ms;
    unsigned election_ms;
    unsigned append_ms;
    unsigned snapshot_ms;
    unsigned term_ms;
    unsigned turn_us;
    unsigned send_ms; /* of each frame that it sends */
    unsigned bulk_ms; /* of each part of a snapshot that it receives */
};

struct sim_unequal {
    struct traits nodes[SIM_NODES_MAX];
    uint64_t factors_seed;
    unsigned aimed_per_mille;  /* of the messages of catch-ups */
    uint64_t aimed_ns;         /* when the last fault was aimed */
    uint64_t delayed_until_ns; /* when the last delayed frame arrives */
    bool is_slow;
};

static unsigned pick(struct rng *rng, const unsigned *values, size_t count);
static void draw_traits(struct sim_unequal *unequal, struct rng *rng);
static void print_traits(unsigned idx, const struct traits *traits);
static bool has_many_entries(struct slice bytes);
static void aim_fault(struct sim *sim, unsigned sender, unsigned receiver);

void sim_unequal_create(struct sim *sim)
{
    if (!sim->config.unequal) {
        return;
    }
    struct sim_unequal *unequal = xcalloc(1, sizeof *unequal);
    sim->unequal = unequal;
    struct rng rng;
    rng_init(&rng, ~sim->config.seed);
    unequal->factors_seed = rng_next(&rng);
    unequal->aimed_per_mille = PICK(&rng, 0, 100, 300, 1000);
    draw_traits(unequal, &rng);
    for (unsigned idx = 0; sim->config.trace && idx < sim->config.nodes; idx++) {
        print_traits(idx, &unequal->nodes[idx]);
    }
}

void sim_unequal_begin(struct sim *sim)
{
    if (sim->unequal == nullptr) {
        return;
    }
    sim->unequal->is_slow = true;
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        sim_faults_disk_normal(&sim->nodes[idx]);
    }
}

void sim_unequal_end(struct sim *sim)
{
    if (sim->unequal != nullptr) {
        sim->unequal->is_slow = false;
    }
}

bool sim_unequal_is_slow(const struct sim *sim)
{
    return sim->unequal != nullptr && sim->unequal->is_slow;
}

void sim_unequal_adjust_replica(const struct sim_node *node, struct replica_config *config)
{
    if (node->sim->unequal == nullptr) {
        return;
    }
    const struct traits *traits = &node->sim->unequal->nodes[node->idx];
    config->snapshot_entries = traits->snapshot_entries;
    config->trailing_entries = traits->trailing_entries;
    config->snapshot_slice_len = traits->snapshot_slice_len;
    config->tick_ms = traits->tick_ms;
    config->election_ms = traits->election_ms;
}

void sim_unequal_adjust_disk(const struct sim_node *node, struct fake_disk_timing *timing)
{
    timing->has_pool = node->sim->unequal != nullptr;
    if (!sim_unequal_is_slow(node->sim)) {
        return;
    }
    const struct traits *traits = &node->sim->unequal->nodes[node->idx];
    timing->append_ns_max += traits->append_ms * SIM_MS;
    timing->term_ns_max += traits->term_ms * SIM_MS;
    if (traits->snapshot_ms != 0) {
        timing->snapshot_ns_min = 0;
        timing->snapshot_ns_max = traits->snapshot_ms * SIM_MS;
    }
}

uint64_t sim_unequal_turn_ns(const struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (!sim_unequal_is_slow(sim)) {
        return 0;
    }
    return rng_below(&sim->rng, sim->unequal->nodes[node->idx].turn_us * SIM_MS / 1000 + 1);
}

uint64_t sim_unequal_delay_ns(struct sim *sim, unsigned from, unsigned to, bool bulk)
{
    if (!sim_unequal_is_slow(sim)) {
        return 0;
    }
    const struct traits *nodes = sim->unequal->nodes;
    unsigned longest_ms = nodes[from].send_ms + (bulk ? nodes[to].bulk_ms : 0);
    uint64_t delay_ns = rng_below(&sim->rng, longest_ms * SIM_MS + 1);
    sim->unequal->delayed_until_ns =
        max_u64(sim->unequal->delayed_until_ns, sim->clock.now_ns + delay_ns);
    return delay_ns;
}

bool sim_unequal_has_delays(const struct sim *sim)
{
    return sim->unequal != nullptr &&
           (sim->unequal->is_slow || sim->clock.now_ns < sim->unequal->delayed_until_ns);
}

unsigned sim_unequal_timeout_factor(const struct sim *sim)
{
    uint64_t longest_ms = TIMEOUTS_ELECTION_MS_DEFAULT;
    for (unsigned idx = 0; sim->unequal != nullptr && idx < sim->config.nodes; idx++) {
        longest_ms = max_u64(longest_ms, sim->unequal->nodes[idx].election_ms);
    }
    return (unsigned)(longest_ms / TIMEOUTS_ELECTION_MS_DEFAULT);
}

unsigned sim_unequal_fault_factor(const struct sim *sim, unsigned kind)
{
    static const unsigned factors[] = {0, 0, 0, 1, 1, 6};
    if (sim->unequal == nullptr) {
        return 1;
    }
    uint64_t hash = hash64(sim->unequal->factors_seed, &kind, sizeof kind);
    return factors[hash % (sizeof factors / sizeof factors[0])];
}

void sim_unequal_on_send(struct sim_node *from, uint64_t peer_id, bool bulk, struct slice bytes)
{
    struct sim *sim = from->sim;
    if (!sim_unequal_is_slow(sim) || sim->clock.now_ns < sim->unequal->aimed_ns + AIM_INTERVAL_NS ||
        !(bulk || has_many_entries(bytes)) ||
        !rng_chance(&sim->rng, sim->unequal->aimed_per_mille)) {
        return;
    }
    for (unsigned to = 0; to < sim->config.nodes; to++) {
        if (sim->nodes[to].node_id == peer_id) {
            aim_fault(sim, from->idx, to);
        }
    }
}

void sim_unequal_on_log(struct sim_node *node, const char *event, const char *text)
{
    struct sim *sim = node->sim;
    if (sim->unequal != nullptr && sim->config.accidents == nullptr && event != nullptr &&
        strcmp(event, "log_went_back") == 0) {
        sim_fail(sim, "node %u reports lost entries, but none were lost: %s", node->idx, text);
    }
}

static unsigned pick(struct rng *rng, const unsigned *values, size_t count)
{
    return values[rng_below(rng, count)];
}

/* Each group of traits differs only in some seeds. If all did at once, the cluster would commit
 * too little for a follower to fall behind. */
static void draw_traits(struct sim_unequal *unequal, struct rng *rng)
{
    /* No setting keeps fewer than 256 entries behind a snapshot. A shorter log stands for that one
     * under a load that would be too slow to simulate. */
    bool has_short_logs = rng_chance(rng, 800);
    bool has_own_timeouts = rng_chance(rng, 300);
    bool has_slow_disks = rng_chance(rng, 600);
    bool has_slow_ways = rng_chance(rng, 500);
    for (unsigned idx = 0; idx < SIM_NODES_MAX; idx++) {
        struct traits *traits = &unequal->nodes[idx];
        traits->snapshot_entries = PICK(rng, 1, 2, 5, 5, 10, 30, 300, 0);
        traits->snapshot_slice_len = PICK(rng, 0, 0, 2, 100);
        traits->turn_us = PICK(rng, 0, 300, 3000, 20000);
        if (has_short_logs) {
            traits->trailing_entries = PICK(rng, 1, 1, 2, 2, 10, 30);
        }
        if (has_own_timeouts) {
            traits->tick_ms = PICK(rng, 10, 25, 50, 100);
            /* The node's configuration refuses fewer than four ticks. */
            traits->election_ms = (unsigned)max_u64(PICK(rng, 100, 500, 1000), 4 * traits->tick_ms);
        }
        if (has_slow_disks) {
            traits->append_ms = PICK(rng, 0, 0, 0, 5, 50, 400);
            traits->snapshot_ms = PICK(rng, 0, 0, 1, 200, 1500);
            traits->term_ms = PICK(rng, 0, 0, 30, 400);
        }
        if (has_slow_ways) {
            traits->send_ms = PICK(rng, 0, 0, 2, 30, 200);
            traits->bulk_ms = PICK(rng, 0, 100, 3000);
        }
    }
}

static void print_traits(unsigned idx, const struct traits *traits)
{
    (void)printf("node=%u snapshot_entries=%u trailing_entries=%u snapshot_slice_len=%u tick_ms=%u "
                 "election_ms=%u append_ms=%u snapshot_ms=%u term_ms=%u turn_us=%u send_ms=%u "
                 "bulk_ms=%u\n",
                 idx, traits->snapshot_entries, traits->trailing_entries,
                 traits->snapshot_slice_len, traits->tick_ms, traits->election_ms,
                 traits->append_ms, traits->snapshot_ms, traits->term_ms, traits->turn_us,
                 traits->send_ms, traits->bulk_ms);
}

static bool has_many_entries(struct slice bytes)
{
    struct message message;
    if (message_decode(bytes, &message) != STATUS_OK) {
        return false;
    }
    bool has_many = message.kind == MESSAGE_KIND_APPEND_ENTRIES &&
                    message.raft.append_entries.n_entries >= CATCH_UP_ENTRIES;
    message_release(&message);
    return has_many;
}

/* The fault comes while the message travels, while it is stored, or soon after. */
static void aim_fault(struct sim *sim, unsigned sender, unsigned receiver)
{
    sim->unequal->aimed_ns = sim->clock.now_ns;
    uint64_t after_ns = rng_below(&sim->rng, PICK(&sim->rng, 1, 1, 30, 500) * SIM_MS);
    if (rng_chance(&sim->rng, 700)) {
        sim_faults_aim(sim, receiver, sender, after_ns);
    } else {
        sim_faults_aim(sim, sender, receiver, after_ns);
    }
}
