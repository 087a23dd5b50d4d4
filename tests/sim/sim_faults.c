/* Each fault has an end of its own, which undoes what it did and nothing else. Healing ends all of
 * them: ends that come later belong to an epoch that is over. */
#include "tests/sim/sim_faults.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "tests/sim/sim_limits.h"
#include "tests/sim/sim_members.h"
#include "tests/sim/sim_pauses.h"
#include "tests/sim/sim_trust.h"
#include "tests/sim/sim_unequal.h"

#define RESTART_MS_MAX  2000u
#define LONG_RESTART_MS 9000u /* now and then: the log it needs is gone meanwhile */
#define STRANDED_MS_MAX 500u
#define FLAPS_MAX       8u
#define RARE_FACTOR     10u
#define LONG_RATE       1000 /* ten-thousandths: 10 % */
#define GOOD_RATE       40   /* 0.4 % */
#define DISK_FULL_KIB   1024u
#define DISK_NORMAL_KIB 24576u

/* Gossip calls somebody isolated after 10 s, and links last for 2 s. */
#define SECLUDED_MS_MIN 15000u

/* Long enough for the others to elect a leader and to write. */
#define SPLIT_MS_MIN 500u

/* Entries that are on their way at any time. */
#define BEHIND_MAX 32u

/* Of starts: the machine has got another address. */
#define MOVES_PER_MILLE 100u

enum fault_kind {
    FAULT_KILL,
    FAULT_KILL_ALL,
    FAULT_PAUSE,
    FAULT_STRANDED, /* stopped, and cut off from one of the others when it goes on */
    FAULT_CUT,      /* one pair, both ways */
    FAULT_ONE_WAY,  /* one pair, one way */
    FAULT_ISOLATE,  /* one node from all others */
    FAULT_SECLUDED, /* one node from all others but one, for long */
    FAULT_DEAF,     /* nothing reaches one node, what it says is heard */
    FAULT_RESET,    /* a connection breaks */
    FAULT_FLAPPING, /* it breaks, comes back and breaks again, several times */
    FAULT_SLOW_WAY, /* all that one node says comes late */
    FAULT_CROWDED,  /* frames are refused, and come twice */
    FAULT_DISK_STALL,
    FAULT_DISK_SLOW,
    FAULT_DISK_FULL,
    FAULT_DISK_ERROR,
    FAULT_DISK_LOST,
    FAULT_ROTATION, /* somebody wants other keys, only where nodes speak TLS */
    FAULT_ORDER,    /* about members, only where the configuration asks for them */
    FAULT_SPLIT,    /* the leader and one peer from all others, only in runs about reads */
    FAULT_LOSS,     /* as ONE_WAY, but what waited is lost; only where nodes are unequal */
    FAULT_BEHIND,   /* a follower is isolated, and what waited is lost; likewise */
    FAULT_COUNT,
};

struct sim_faults {
    unsigned epoch;
    uint64_t pause_ms; /* between two faults, at most twice this */
    bool good_clocks;
    bool from_birth;
    uint64_t snapshot_entries;
    unsigned zones; /* 0: nobody has named any */
    uint64_t count;
};

/* A fault that lasts. */
struct fault {
    struct sim *sim;
    unsigned epoch;
    enum fault_kind kind;
    unsigned a;
    unsigned b;
    unsigned turns_left; /* flapping: while even the pair is cut */
};

static bool is_calm(const struct sim *sim);
static void see_behind(struct sim *sim);
static void schedule(struct sim *sim);
static void on_fault(void *arg);
static void on_aimed(void *arg);
static void inject(struct fault *fault);
static enum fault_kind choose(struct sim *sim);
static unsigned weight_of(const struct sim *sim, unsigned kind);
static struct sim_node *victim(struct sim *sim);
static bool begin(struct fault *fault);
static bool begin_process(struct fault *fault);
static bool begin_split(struct fault *fault);
static void lose_leader(struct sim *sim);
static bool begin_disk(struct fault *fault);
static void begin_network(struct fault *fault, int by);
static void flap(struct fault *fault);
static void on_end(void *arg);
static void end(const struct fault *fault);
static void resume(struct sim_node *node);
static void last_longer(const struct fault *rest);
static void start_soon(struct sim_node *node, uint64_t ms);
static void on_start(void *arg);

void sim_faults_create(struct sim *sim)
{
    struct sim_faults *faults = calloc(1, sizeof *faults);
    CHECK(faults != nullptr);
    sim->faults = faults;
    faults->good_clocks = true;
    if (sim->config.changes) { /* so frequent that some fall between two changes */
        faults->snapshot_entries = rng_chance(&sim->rng, 500) ? 4 + rng_below(&sim->rng, 40) : 0;
    }
    if (!sim->config.faults) {
        return;
    }
    faults->pause_ms = 100 + rng_below(&sim->rng, 1500);
    if (sim->config.accidents != nullptr && rng_chance(&sim->rng, 500)) {
        faults->pause_ms *= RARE_FACTOR; /* the next fault would mend what an accident has left */
    }
    faults->good_clocks = !rng_chance(&sim->rng, 150);
    faults->from_birth = rng_chance(&sim->rng, 200);
    faults->snapshot_entries = rng_chance(&sim->rng, 500) ? 40 + rng_below(&sim->rng, 300) : 0;
    faults->zones = rng_chance(&sim->rng, 250) ? 2 + (unsigned)rng_below(&sim->rng, 2) : 0;
    sim->network.repeats = rng_chance(&sim->rng, 100) ? 200 : 0;
    static const unsigned loses[] = {0, 0, 10, 300, 1000}; /* the last one: a firewall */
    sim->network.loses = loses[rng_below(&sim->rng, sizeof loses / sizeof loses[0])];
}

void sim_faults_destroy(struct sim *sim)
{
    free(sim->faults);
    sim->faults = nullptr;
}

int sim_faults_clock_rate(struct sim *sim)
{
    if (!sim->config.faults) {
        return 0;
    }
    int most = sim->faults->good_clocks ? GOOD_RATE : LONG_RATE;
    return (int)rng_below(&sim->rng, (uint64_t)most * 2 + 1) - most;
}

bool sim_faults_clocks_good(const struct sim *sim)
{
    return sim->faults == nullptr || sim->faults->good_clocks;
}

uint64_t sim_faults_snapshot_entries(const struct sim *sim)
{
    return sim->faults == nullptr ? 0 : sim->faults->snapshot_entries;
}

void sim_faults_zone(const struct sim_node *node, char *out_zone, size_t len)
{
    unsigned zones = node->sim->faults == nullptr ? 0 : node->sim->faults->zones;
    if (zones > 0) {
        (void)snprintf(out_zone, len, "zone-%u", node->idx % zones);
    }
}

bool sim_faults_from_birth(const struct sim *sim)
{
    return sim->faults->from_birth;
}

uint64_t sim_faults_count(const struct sim *sim)
{
    return sim->faults == nullptr ? 0 : sim->faults->count;
}

void sim_faults_disk_normal(struct sim_node *node)
{
    if (node->stopped) {
        return; /* its next process begins so */
    }
    node->disk_trouble = false;
    node->disk_odd = false;
    struct fake_disk_timing timing = {
        .append_ns_min = 100000,
        .append_ns_max = 400000,
        .snapshot_ns_min = 5000000,
        .snapshot_ns_max = 20000000,
        .term_ns_max = 2 * SIM_MS,
    };
    sim_unequal_adjust_disk(node, &timing);
    fake_disk_set_timing(node->disk, &timing);
    fake_disk_set_capacity(node->disk, DISK_NORMAL_KIB);
    fake_disk_fail_next(node->disk, FAKE_DISK_CALL_NONE, 0); /* first: what waited comes back now */
    fake_disk_stall(node->disk, false);
    fake_disk_starve(node->disk, false);
}

void sim_faults_set_delays(struct sim *sim, unsigned syncing, uint64_t sync_ms, unsigned distant,
                           uint64_t round_trip_ms)
{
    uint64_t sync_ns = sync_ms * SIM_MS;
    const struct fake_disk_timing slow = {
        .snapshot_ns_min = sync_ns,
        .snapshot_ns_max = sync_ns,
        .sync_ns = sync_ns,
    };
    for (unsigned a = 0; a < sim->config.nodes; a++) {
        sim_faults_disk_normal(&sim->nodes[a]);
        sim->nodes[a].disk_odd = true; /* so the run never counts as calm */
        if (sync_ms > 0 && (syncing >> a & 1) != 0) {
            fake_disk_set_timing(sim->nodes[a].disk, &slow);
        }
        for (unsigned b = 0; b < sim->config.nodes; b++) {
            bool is_far = ((distant >> a | distant >> b) & 1) != 0;
            sim->network.ways[a][b].delay_ns = is_far ? round_trip_ms * SIM_MS / 2 : 0;
        }
    }
}

void sim_faults_begin(struct sim *sim)
{
    sim_unequal_begin(sim);
    if (sim->config.faults) {
        schedule(sim);
    }
    sim_pauses_begin(sim);
}

void sim_faults_aim(struct sim *sim, unsigned a, unsigned b, uint64_t after_ns)
{
    struct fault *fault = malloc(sizeof *fault);
    CHECK(fault != nullptr);
    *fault = (struct fault){.sim = sim, .epoch = sim->faults->epoch, .a = a, .b = b};
    fake_clock_schedule(&sim->clock, sim->clock.now_ns + after_ns, on_aimed, fault);
}

void sim_faults_look(struct sim *sim)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (node->replica != nullptr && !sim_reads_own_table(node)) {
            node->tableless_ns = sim->clock.now_ns;
        }
    }
    int leader = sim_leader(sim);
    uint64_t term = leader < 0 ? 0 : sim->nodes[leader].view.term;
    if (sim_limits_have_delayed(sim) || term == 0 || term != sim->calm_term || !is_calm(sim) ||
        sim_unequal_has_delays(sim)) {
        sim->disturbed_ns = sim->clock.now_ns;
        sim->calm_term = term;
    }
    see_behind(sim);
    sim_pauses_look(sim);
}

static void see_behind(struct sim *sim)
{
    uint64_t now_ns = sim->clock.now_ns;
    int leader = sim->disturbed_ns == now_ns ? -1 : sim_leader(sim);
    uint64_t index = leader < 0 ? 0 : fsm_index(replica_fsm(sim->nodes[leader].replica));
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        if (index == 0 || !sim_keeps_log(node) ||
            fsm_index(replica_fsm(node->replica)) + BEHIND_MAX >= index) {
            node->level_ns = now_ns;
        }
        sim->behind_ns = max_u64(sim->behind_ns, now_ns - node->level_ns);
    }
}

static bool is_calm(const struct sim *sim)
{
    for (unsigned a = 0; a < sim->config.nodes; a++) {
        const struct sim_node *node = &sim->nodes[a];
        if (node->replica == nullptr || node->paused || node->stopped || node->disk_odd ||
            node->stopping_ns != 0) {
            return false;
        }
        for (unsigned b = 0; b < sim->config.nodes; b++) {
            const struct sim_way *way = &sim->network.ways[a][b];
            if (way->cuts > 0 || way->delay_ns > 0 || way->refuses > 0 ||
                sim_lacks_link(node, &sim->nodes[b])) {
                return false;
            }
        }
    }
    return true;
}

void sim_faults_stopped(struct sim_node *node)
{
    if (node->sim->faults != nullptr) {
        start_soon(node, 50 + rng_below(&node->sim->rng, RESTART_MS_MAX));
    }
}

void sim_faults_heal(struct sim *sim)
{
    sim->faults->epoch++;
    sim_unequal_end(sim);
    sim_pauses_end(sim);
    sim_note(sim, "heal", sim->faults->count, 0);
    for (unsigned a = 0; a < sim->config.nodes; a++) {
        for (unsigned b = 0; b < sim->config.nodes; b++) {
            struct sim_way *way = &sim->network.ways[a][b];
            way->cuts = 0;
            way->delay_ns = 0;
            way->refuses = 0;
            way->doubles = 0;
        }
    }
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        sim_faults_disk_normal(node);
        if (node->replica == nullptr) {
            start_soon(node, 1);
        } else if (node->paused) {
            sim_resume(node);
        }
    }
    sim_network_changed(sim);
}

/* --- one fault */

static void schedule(struct sim *sim)
{
    struct fault *fault = malloc(sizeof *fault);
    CHECK(fault != nullptr);
    *fault = (struct fault){.sim = sim, .epoch = sim->faults->epoch};
    uint64_t after_ms = 1 + rng_below(&sim->rng, 2 * sim->faults->pause_ms);
    fake_clock_schedule(&sim->clock, sim->clock.now_ns + after_ms * SIM_MS, on_fault, fault);
}

static void on_fault(void *arg)
{
    struct fault *fault = arg;
    struct sim *sim = fault->sim;
    if (sim->faults == nullptr || fault->epoch != sim->faults->epoch) {
        free(fault);
        return;
    }
    schedule(sim);
    struct sim_node *node = victim(sim);
    fault->kind = choose(sim);
    if (fault->kind == FAULT_SPLIT && sim_leader(sim) >= 0) {
        node = &sim->nodes[sim_leader(sim)];
    }
    fault->a = node->idx;
    uint64_t others = max_u64(sim->config.nodes, 2) - 1;
    fault->b = (unsigned)((node->idx + 1 + rng_below(&sim->rng, others)) % sim->config.nodes);
    inject(fault);
}

static void on_aimed(void *arg)
{
    struct fault *fault = arg;
    struct sim *sim = fault->sim;
    if (sim->faults == nullptr || fault->epoch != sim->faults->epoch) {
        free(fault);
        return;
    }
    fault->kind = choose(sim);
    inject(fault);
}

/* Begins the fault and schedules its end. Takes `fault`. */
static void inject(struct fault *fault)
{
    struct sim *sim = fault->sim;
    if (!begin(fault)) {
        free(fault);
        return;
    }
    sim->faults->count++;
    sim->disturbed_ns = sim->clock.now_ns;
    sim_note(sim, "fault", (uint64_t)fault->kind, (uint64_t)fault->a << 32 | fault->b);
    /* Mostly shorter than an election, now and then longer than a link lives without a word. */
    uint64_t lasts_ms =
        rng_chance(&sim->rng, 300) ? rng_below(&sim->rng, 5000) : rng_below(&sim->rng, 700);
    lasts_ms += fault->kind == FAULT_SECLUDED ? SECLUDED_MS_MIN : 0;
    lasts_ms += fault->kind == FAULT_SPLIT ? SPLIT_MS_MIN : 0;
    fake_clock_schedule(&sim->clock, sim->clock.now_ns + (1 + lasts_ms) * SIM_MS, on_end, fault);
}

static enum fault_kind choose(struct sim *sim)
{
    if (sim->config.reads && rng_chance(&sim->rng, 300)) {
        return FAULT_SPLIT;
    }
    if (sim->config.orders && rng_chance(&sim->rng, 250)) {
        return FAULT_ORDER;
    }
    if (sim->config.unequal && rng_chance(&sim->rng, 400)) {
        return FAULT_BEHIND;
    }
    unsigned sum = 0;
    for (unsigned kind = 0; kind < FAULT_COUNT; kind++) {
        sum += weight_of(sim, kind);
    }
    uint64_t dice = rng_below(&sim->rng, sum);
    unsigned kind = 0;
    while (dice >= weight_of(sim, kind)) {
        dice -= weight_of(sim, kind++);
    }
    return (enum fault_kind)kind;
}

static unsigned weight_of(const struct sim *sim, unsigned kind)
{
    static const unsigned weights[FAULT_COUNT] = {
        [FAULT_KILL] = 20,     [FAULT_KILL_ALL] = 4,   [FAULT_PAUSE] = 14,
        [FAULT_CUT] = 8,       [FAULT_ONE_WAY] = 8,    [FAULT_ISOLATE] = 8,
        [FAULT_DEAF] = 5,      [FAULT_RESET] = 8,      [FAULT_SLOW_WAY] = 6,
        [FAULT_CROWDED] = 6,   [FAULT_DISK_STALL] = 6, [FAULT_DISK_SLOW] = 5,
        [FAULT_DISK_FULL] = 5, [FAULT_DISK_ERROR] = 4, [FAULT_DISK_LOST] = 3,
        [FAULT_STRANDED] = 8,  [FAULT_FLAPPING] = 6,   [FAULT_SECLUDED] = 2,
        [FAULT_ROTATION] = 8,  [FAULT_LOSS] = 16,
    };
    if (kind == FAULT_LOSS && !sim->config.unequal) {
        return 0;
    }
    unsigned weight = weights[kind] * sim_unequal_fault_factor(sim, kind);
    return kind == FAULT_KILL && weight == 0 ? 1 : weight; /* so the sum is never 0 */
}

/* The leader half of the time: most that can go wrong goes wrong there. */
static struct sim_node *victim(struct sim *sim)
{
    int leader = sim_leader(sim);
    if (leader >= 0 && rng_chance(&sim->rng, 500)) {
        return &sim->nodes[leader];
    }
    return &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
}

/* False when it makes no sense now. */
static bool begin(struct fault *fault)
{
    switch (fault->kind) {
    case FAULT_KILL:
    case FAULT_KILL_ALL:
    case FAULT_PAUSE:
    case FAULT_STRANDED:
    case FAULT_DISK_LOST:
        return begin_process(fault);
    case FAULT_CUT:
    case FAULT_ONE_WAY:
    case FAULT_ISOLATE:
    case FAULT_SECLUDED:
    case FAULT_DEAF:
    case FAULT_SLOW_WAY:
    case FAULT_CROWDED:
    case FAULT_LOSS:
        if (fault->sim->config.nodes < 2) {
            return false;
        }
        begin_network(fault, 1);
        return true;
    case FAULT_BEHIND:
        if (sim_leader(fault->sim) == (int)fault->a) {
            fault->a = fault->b;
        }
        begin_network(fault, 1);
        return true;
    case FAULT_RESET:
        sim_network_reset(fault->sim, fault->a, fault->b);
        return fault->a != fault->b;
    case FAULT_FLAPPING:
        fault->turns_left = 2 * (1 + (unsigned)rng_below(&fault->sim->rng, FLAPS_MAX));
        flap(fault);
        return fault->a != fault->b;
    case FAULT_DISK_STALL:
    case FAULT_DISK_SLOW:
    case FAULT_DISK_FULL:
    case FAULT_DISK_ERROR:
        return begin_disk(fault);
    case FAULT_ROTATION:
        return sim_trust_rotate(&fault->sim->nodes[fault->a]);
    case FAULT_ORDER:
        return sim_members_order(fault->sim);
    case FAULT_SPLIT:
        return begin_split(fault);
    case FAULT_COUNT:
        break;
    }
    CHECK(false);
    return false;
}

static bool begin_process(struct fault *fault)
{
    struct sim *sim = fault->sim;
    struct sim_node *node = &sim->nodes[fault->a];
    if (fault->kind == FAULT_KILL_ALL) {
        sim_trust_sleep(sim);
        for (unsigned i = 0; i < sim->config.nodes; i++) {
            if (sim->nodes[i].replica != nullptr && !sim->nodes[i].stopped) {
                sim->nodes[i].paused = false;
                sim_kill(&sim->nodes[i]);
                start_soon(&sim->nodes[i], rng_below(&sim->rng, RESTART_MS_MAX));
            }
        }
        return true;
    }
    if (node->replica == nullptr || node->paused || node->stopped) {
        return false;
    }
    if (fault->kind == FAULT_PAUSE || fault->kind == FAULT_STRANDED) {
        if (fault->kind == FAULT_STRANDED) {
            begin_network(fault, 1);
        }
        sim_pause(node);
        return true;
    }
    bool lose = fault->kind == FAULT_DISK_LOST;
    if (lose && !sim_faults_may_lose_disk(sim)) {
        return false;
    }
    sim_kill(node);
    if (lose) {
        sim_lose_disk(node);
        if (rng_chance(&sim->rng, 500)) {
            lose_leader(sim);
        }
    }
    uint64_t down_ms = rng_chance(&sim->rng, 100) ? LONG_RESTART_MS : RESTART_MS_MAX;
    start_soon(node, 10 + rng_below(&sim->rng, down_ms));
    return true;
}

/* The leader may be told to remove a member before it notices the split. Its side then counts by a
 * configuration that the other side never gets. */
static bool begin_split(struct fault *fault)
{
    struct sim *sim = fault->sim;
    if (sim_leader(sim) != (int)fault->a || sim->config.nodes < 3) {
        return false;
    }
    begin_network(fault, 1);
    const struct sim_node *removed = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
    if (removed->idx != fault->a && removed->node_id != 0 && sim_faults_may_lose_disk(sim) &&
        rng_chance(&sim->rng, 500)) {
        sim_members_remove(&sim->nodes[fault->a], removed->node_id);
    }
    return true;
}

bool sim_faults_may_lose_disk(const struct sim *sim)
{
    bool may = sim->config.accidents == nullptr;
    for (unsigned i = 0; i < sim->config.nodes && may; i++) {
        const struct sim_node *node = &sim->nodes[i];
        may = node->replica != nullptr && !node->stopped;
        if (may && sim_keeps_log(node)) {
            unsigned gone = 0;
            unsigned voters = sim_voters(node, &gone);
            may = gone + 1 <= (voters - 1) / 2;
        }
    }
    return may;
}

/* Who replaces a lost voter is then a leader that has just begun. */
static void lose_leader(struct sim *sim)
{
    int leader = sim_leader(sim);
    if (leader >= 0) {
        sim_kill(&sim->nodes[leader]);
        start_soon(&sim->nodes[leader], rng_below(&sim->rng, RESTART_MS_MAX));
    }
}

static bool begin_disk(struct fault *fault)
{
    struct sim_node *node = &fault->sim->nodes[fault->a];
    if (node->replica == nullptr || node->stopped) {
        return false;
    }
    static const enum fake_disk_call calls[] = {
        FAKE_DISK_CALL_SET_TERM, FAKE_DISK_CALL_SET_VOTE,          FAKE_DISK_CALL_APPEND,
        FAKE_DISK_CALL_TRUNCATE, FAKE_DISK_CALL_SNAPSHOT_PUT_DONE, FAKE_DISK_CALL_APPEND_DONE,
    };
    struct fake_disk_timing slow = {
        .append_ns_min = 2 * SIM_MS,
        .append_ns_max = 30 * SIM_MS,
        .snapshot_ns_min = 100 * SIM_MS,
        .snapshot_ns_max = 900 * SIM_MS,
        .term_ns_max = 300 * SIM_MS,
        .has_pool = fault->sim->config.unequal,
    };
    node->disk_odd = true;
    if (fault->kind == FAULT_DISK_STALL) {
        fake_disk_stall(node->disk, true);
    } else if (fault->kind == FAULT_DISK_SLOW) {
        fake_disk_set_timing(node->disk, &slow);
    } else if (fault->kind == FAULT_DISK_FULL) {
        fake_disk_set_capacity(node->disk, DISK_FULL_KIB);
        fake_disk_starve(node->disk, rng_chance(&fault->sim->rng, 500));
    } else {
        node->disk_trouble = true;
        fake_disk_fail_next(node->disk, calls[rng_below(&fault->sim->rng, 6)], RAFT_IOERR);
    }
    return true;
}

/* `by` 1 begins it, -1 takes it back. */
static void begin_network(struct fault *fault, int by)
{
    struct sim *sim = fault->sim;
    for (unsigned from = 0; from < sim->config.nodes; from++) {
        for (unsigned to = 0; to < sim->config.nodes; to++) {
            bool there = from == fault->a && to == fault->b;
            bool back = from == fault->b && to == fault->a;
            bool pair = fault->kind == FAULT_CUT || fault->kind == FAULT_STRANDED ||
                        fault->kind == FAULT_FLAPPING;
            bool one_way = fault->kind == FAULT_ONE_WAY || fault->kind == FAULT_LOSS;
            bool alone = fault->kind == FAULT_ISOLATE || fault->kind == FAULT_BEHIND;
            bool across =
                (from == fault->a || from == fault->b) != (to == fault->a || to == fault->b);
            bool cut = (pair && (there || back)) || (one_way && there) ||
                       (fault->kind == FAULT_SPLIT && across) ||
                       (fault->kind == FAULT_DEAF && to == fault->a) ||
                       (alone && (from == fault->a || to == fault->a)) ||
                       (fault->kind == FAULT_SECLUDED && !there && !back &&
                        (from == fault->a || to == fault->a));
            struct sim_way *way = &sim->network.ways[from][to];
            way->cuts += cut && from != to ? (unsigned)by : 0;
            if (fault->kind == FAULT_SLOW_WAY && from == fault->a) {
                way->delay_ns = by > 0 ? 5 * SIM_MS + rng_below(&sim->rng, 150 * SIM_MS) : 0;
            }
            if (fault->kind == FAULT_CROWDED && (there || back)) {
                way->refuses = by > 0 ? 50 + (unsigned)rng_below(&sim->rng, 300) : 0;
                way->doubles = by > 0 ? (unsigned)rng_below(&sim->rng, 300) : 0;
            }
        }
    }
    sim_network_changed(sim);
}

/* Connections end when it begins to be cut, and are made anew as soon as it is not. */
static void flap(struct fault *fault)
{
    bool cut = fault->turns_left % 2 == 0;
    if (cut) {
        sim_network_reset(fault->sim, fault->a, fault->b);
    }
    begin_network(fault, cut ? 1 : -1);
}

static void on_end(void *arg)
{
    struct fault *fault = arg;
    if (fault->sim->faults != nullptr && fault->epoch == fault->sim->faults->epoch) {
        sim_note(fault->sim, "end", (uint64_t)fault->kind, fault->a);
        end(fault);
    }
    free(fault);
}

static void end(const struct fault *fault)
{
    struct fault copy = *fault;
    struct sim_node *node = &fault->sim->nodes[fault->a];
    switch (fault->kind) {
    case FAULT_STRANDED:
        copy.kind = FAULT_CUT; /* for another moment: a leader that was replaced may not know it */
        resume(node);
        last_longer(&copy);
        return;
    case FAULT_FLAPPING:
        copy.turns_left--;
        flap(&copy);
        if (copy.turns_left > 1) {
            last_longer(&copy);
        }
        return;
    case FAULT_PAUSE:
        resume(node);
        return;
    case FAULT_BEHIND:
        for (unsigned peer = 0; peer < fault->sim->config.nodes; peer++) {
            sim_network_reset(fault->sim, fault->a, peer);
        }
        begin_network(&copy, -1);
        return;
    case FAULT_LOSS:
        sim_network_reset(fault->sim, fault->a, fault->b);
        begin_network(&copy, -1);
        return;
    case FAULT_CUT:
    case FAULT_ONE_WAY:
    case FAULT_ISOLATE:
    case FAULT_SECLUDED:
    case FAULT_DEAF:
    case FAULT_SLOW_WAY:
    case FAULT_CROWDED:
    case FAULT_SPLIT:
        begin_network(&copy, -1);
        return;
    case FAULT_DISK_STALL:
    case FAULT_DISK_SLOW:
    case FAULT_DISK_FULL:
    case FAULT_DISK_ERROR:
        sim_faults_disk_normal(node);
        return;
    case FAULT_KILL:
    case FAULT_KILL_ALL:
    case FAULT_RESET:
    case FAULT_DISK_LOST:
    case FAULT_ROTATION:
    case FAULT_ORDER:
    case FAULT_COUNT:
        return; /* started again, or dialled again, by themselves */
    }
}

static void resume(struct sim_node *node)
{
    if (node->replica != nullptr && node->paused) {
        sim_resume(node);
    }
}

/* What is left of a fault ends later. */
static void last_longer(const struct fault *rest)
{
    struct fault *fault = malloc(sizeof *fault);
    CHECK(fault != nullptr);
    *fault = *rest;
    uint64_t lasts_ms = 1 + rng_below(&fault->sim->rng, STRANDED_MS_MAX);
    fake_clock_schedule(&fault->sim->clock, fault->sim->clock.now_ns + lasts_ms * SIM_MS, on_end,
                        fault);
}

/* --- starting again */

static void start_soon(struct sim_node *node, uint64_t ms)
{
    fake_clock_schedule(&node->sim->clock, node->sim->clock.now_ns + (1 + ms) * SIM_MS, on_start,
                        node);
}

static void on_start(void *arg)
{
    struct sim_node *node = arg;
    if (node->sim->faults != nullptr && node->replica == nullptr && node->sim->failure[0] == '\0' &&
        !node->log_files.contradicted) {
        node->moves += rng_chance(&node->sim->rng, MOVES_PER_MILLE) ? 1 : 0;
        sim_start(node);
    }
}
