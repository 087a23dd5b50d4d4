/* The scripts. What is lost shows in sim_check.c; here is checked only that the cluster comes back,
 * where no other fault has come in between. */
#include "tests/sim/sim_logs.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "fsm/codec/command_codec.h"
#include "raft/wire/message_codec.h"
#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_faults.h"

#define LOST_ENTRIES_MAX 80u   /* about what a watermark is behind under this load */
#define ELECTION_MS      2500u /* enough for one, if it is possible */
#define COME_BACK_MS     5000u
#define COPY_AGE_MS_MAX  3000u
#define FORK_ENTRIES     20u
#define COMPACT_ENTRIES  700u /* more than a log holds where snapshots are frequent */

static unsigned voters_of(const struct sim_node *node);
static bool may_lose_entries(const struct sim_node *node);
static void remember_faults(struct sim *sim);
static bool undisturbed(const struct sim *sim);
static void damage_among_few(struct sim_node *node);
static void cut_log(struct sim_node *node);
static void crash_again(struct sim_node *node);
static void start_all(struct sim_node *node);
static void await_leader(struct sim_node *node);
static void copy_disk(struct sim_node *node);
static void restore_disk(struct sim_node *node);
static void stop_for_restore(struct sim_node *node);
static void restore_if_harmless(struct sim_node *node);
static void await_refill(struct sim_node *node);
static void write_entries(struct sim *sim, unsigned count);
static void on_written(struct replica_proposal *proposal, enum status status, struct slice result);
static const char *judge_sound_node(const struct sim_node *sound);

bool sim_logs_damage(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (!may_lose_entries(node)) {
        return false;
    }
    if (rng_chance(&sim->rng, 300)) {
        sim_accident_kill(node);
        cut_log(node);
        sim_accident_then(node, rng_below(&sim->rng, 500), start_all);
        return true;
    }
    unsigned voters = voters_of(node);
    unsigned spare = ((unsigned)__builtin_popcount(voters) - 1) / 2;
    int leader = sim_leader(sim);
    sim->logs.behind = 0;
    for (unsigned idx = 0; idx < sim->config.nodes && spare > 0; idx++) {
        if ((voters >> idx & 1) != 0 && idx != node->idx && (int)idx != leader) {
            sim_accident_kill(&sim->nodes[idx]);
            sim->logs.behind |= 1u << idx;
            spare--;
        }
    }
    sim_accident_then(node, 50 + rng_below(&sim->rng, 400), damage_among_few);
    return true;
}

bool sim_logs_tear_all(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (!sim_formed(sim)) {
        return false;
    }
    remember_faults(sim);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        sim_accident_kill(&sim->nodes[idx]);
        sim->nodes[idx].log_files.incomplete = true;
    }
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        sim_accident_start(&sim->nodes[idx]);
    }
    sim->logs.due_ns = sim->clock.now_ns + COME_BACK_MS * SIM_MS;
    sim_accident_then(node, 100, await_leader);
    return true;
}

bool sim_logs_roll_back(struct sim_node *node)
{
    if (!may_lose_entries(node)) {
        return false;
    }
    copy_disk(node);
    node->sim->logs.voters = voters_of(node);
    sim_accident_then(node, 100 + rng_below(&node->sim->rng, COPY_AGE_MS_MAX), stop_for_restore);
    return true;
}

void sim_logs_roll_back_majority(struct sim *sim)
{
    struct sim_node *sound = &sim->nodes[rng_below(&sim->rng, sim->config.nodes)];
    if (!may_lose_entries(sound)) {
        return;
    }
    sim->accidents++;
    sim_note(sim, "rollback of a majority", sound->idx, 0);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        copy_disk(&sim->nodes[idx]);
    }
    /* After one election the copies lead in the same term as the sound node knows, after two in an
     * older one. */
    for (uint64_t elections = rng_below(&sim->rng, 3); elections > 0; elections--) {
        for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
            sim_accident_kill(&sim->nodes[idx]);
            sim_accident_start(&sim->nodes[idx]);
        }
        write_entries(sim, 1);
    }
    write_entries(sim, FORK_ENTRIES);
    sim_steps(sim, 100);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        sim_accident_kill(&sim->nodes[idx]);
    }
    copy_disk(sound);

    sim->forked = true;
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        if (idx != sound->idx) {
            restore_disk(&sim->nodes[idx]);
            sim_start(&sim->nodes[idx]);
        }
    }
    const unsigned counts[] = {1, 2 * FORK_ENTRIES, COMPACT_ENTRIES};
    write_entries(sim, counts[rng_below(&sim->rng, sim_faults_snapshot_entries(sim) > 0 ? 3 : 2)]);
    sim_accident_start(sound);
    sim_steps(sim, COME_BACK_MS);
    write_entries(sim, 1);
    const char *broken = judge_sound_node(sound);
    sim->forked = false;
    if (broken != nullptr) {
        sim_fail(sim, "after the rollback of all nodes but %u: %s", sound->idx, broken);
    }
}

/* A bit for each node that is a voter, as this one knows them. */
static unsigned voters_of(const struct sim_node *node)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = node->replica != nullptr ? replica_members(node->replica, members) : 0;
    unsigned voters = 0;
    for (unsigned at = 0; at < count; at++) {
        for (unsigned idx = 0; idx < node->sim->config.nodes; idx++) {
            bool same = node->sim->nodes[idx].node_id == members[at].id;
            voters |= same && members[at].role == ROLE_VOTER ? 1u << idx : 0;
        }
    }
    return voters;
}

/* It is a voter, and a minority with those whose logs are incomplete already. */
static bool may_lose_entries(const struct sim_node *node)
{
    const struct sim *sim = node->sim;
    unsigned voters = voters_of(node);
    int leader = sim_leader(sim);
    if (leader < 0 || voters != voters_of(&sim->nodes[leader]) || (voters >> node->idx & 1) == 0) {
        return false;
    }
    int damaged = 1;
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        damaged += (voters >> idx & 1) != 0 && sim->nodes[idx].log_files.incomplete ? 1 : 0;
    }
    return damaged <= (__builtin_popcount(voters) - 1) / 2;
}

static void remember_faults(struct sim *sim)
{
    bool calm = sim->clock.now_ns - sim->disturbed_ns > 20 * SIM_MS;
    sim->logs.faults = calm ? sim_faults_count(sim) : UINT64_MAX;
}

/* All was well at remember_faults(), and no fault has begun since. */
static bool undisturbed(const struct sim *sim)
{
    return sim->logs.faults == sim_faults_count(sim);
}

/* --- damage */

static void damage_among_few(struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        sim_accident_kill(&sim->nodes[idx]);
    }
    cut_log(node);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        if (idx == node->idx || (sim->logs.behind >> idx & 1) != 0) {
            sim_start(&sim->nodes[idx]);
        }
    }
    sim_accident_then(node, rng_below(&sim->rng, 500), crash_again);
}

/* Damage below the watermark is refused at the start, and the watermark covers the snapshot and the
 * last configuration. */
static void cut_log(struct sim_node *node)
{
    raft_index last = fake_disk_last_index(node->disk);
    uint64_t lost = 1 + rng_below(&node->sim->rng, LOST_ENTRIES_MAX);
    struct slice bytes;
    while (lost > 0 && last > fake_disk_snapshot_index(node->disk) &&
           fake_disk_entry(node->disk, last, &bytes) != 0 && !message_configuration_valid(bytes)) {
        last--;
        lost--;
    }
    fake_disk_cut(node->disk, last);
    node->log_files.watermark = min_u64(node->log_files.watermark, last);
    node->log_files.incomplete = true;
}

static void crash_again(struct sim_node *node)
{
    if (rng_chance(&node->sim->rng, 500)) {
        sim_accident_kill(node);
        sim_accident_start(node);
    }
    sim_accident_then(node, ELECTION_MS, start_all);
}

static void start_all(struct sim_node *node)
{
    for (unsigned idx = 0; idx < node->sim->config.nodes; idx++) {
        sim_accident_start(&node->sim->nodes[idx]);
    }
    sim_accident_end(node->sim);
}

static void await_leader(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (sim_leader(sim) >= 0 || !undisturbed(sim)) {
        sim_accident_end(sim);
    } else if (sim->clock.now_ns < sim->logs.due_ns) {
        sim_accident_then(node, 100, await_leader);
    } else {
        sim_fail(sim, "no leader %u ms after a power cut tore every log", COME_BACK_MS);
    }
}

/* --- older copies */

static void copy_disk(struct sim_node *node)
{
    if (node->copy == nullptr) {
        const struct fake_disk_env never_booted = {0};
        node->copy = fake_disk_create(&never_booted);
    }
    fake_disk_copy(node->copy, node->disk);
    node->copy_files = node->log_files;
}

static void restore_disk(struct sim_node *node)
{
    fake_disk_copy(node->disk, node->copy);
    node->log_files = node->copy_files;
}

static void stop_for_restore(struct sim_node *node)
{
    remember_faults(node->sim);
    sim_accident_kill(node);
    sim_accident_then(node, 30, restore_if_harmless);
}

static void restore_if_harmless(struct sim_node *node)
{
    struct sim *sim = node->sim;
    raft_index last = fake_disk_last_index(node->disk);
    raft_term term = fake_disk_entry(node->disk, last, nullptr);
    bool harmless = node->replica == nullptr && term == fake_disk_term(node->disk);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        const struct sim_node *other = &sim->nodes[idx];
        if (other != node && (sim->logs.voters >> idx & 1) != 0) {
            harmless = harmless && voters_of(other) == sim->logs.voters &&
                       fake_disk_entry(other->disk, last, nullptr) == term;
        }
    }
    if (harmless) {
        sim_note(sim, "restored", node->idx, fake_disk_last_index(node->copy));
        restore_disk(node);
    }
    sim_accident_start(node);
    sim->logs.index = last;
    sim->logs.due_ns = sim->clock.now_ns + COME_BACK_MS * SIM_MS;
    sim_accident_then(node, 100, await_refill);
}

/* Until it has what it had, it is the minority that may be damaged. */
static void await_refill(struct sim_node *node)
{
    struct sim *sim = node->sim;
    if (fake_disk_last_index(node->disk) >= sim->logs.index ||
        (node->replica != nullptr && !sim_keeps_log(node))) {
        sim_accident_end(sim);
    } else if (undisturbed(sim) && sim->clock.now_ns >= sim->logs.due_ns) {
        sim_fail(sim, "node %u is not refilled %u ms after its rollback", node->idx, COME_BACK_MS);
    } else {
        sim_accident_then(node, 100, await_refill);
    }
}

/* At moments of chance, through whoever leads or will within the time that it may take. */
static void write_entries(struct sim *sim, unsigned count)
{
    for (unsigned ms = 0; ms < COME_BACK_MS && sim_leader(sim) < 0; ms += 10) {
        sim_steps(sim, 10);
    }
    for (unsigned written = 0; written < count && sim_leader(sim) >= 0; written++) {
        struct sim_node *leader = &sim->nodes[sim_leader(sim)];
        const struct command command = {
            .op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = rng_next(&sim->rng) | 1}};
        struct buf bytes;
        buf_init(&bytes, ENTRY_LEN_MAX);
        command_encode(&command, &bytes);
        struct replica_proposal *proposal = malloc(sizeof *proposal);
        CHECK(proposal != nullptr);
        *proposal = (struct replica_proposal){.cb = on_written, .deadline_ns = UINT64_MAX};
        if (replica_propose(leader->replica, buf_slice(&bytes), proposal) != STATUS_OK) {
            free(proposal);
        }
        buf_deinit(&bytes);
        sim_turn_soon(leader);
        sim_steps(sim, 1 + rng_below(&sim->rng, count < COMPACT_ENTRIES ? 10 : 2));
    }
}

static void on_written(struct replica_proposal *proposal, enum status, struct slice)
{
    free(proposal);
}

/* Where both histories have the same terms so far, the sound node sees no contradiction, deposes
 * the copies' leader with its higher term, and may win. If the copies have committed an entry of
 * their own by then, it is they who must stop. */
static bool has_stopped_the_copies(const struct sim_node *sound)
{
    const struct sim *sim = sound->sim;
    unsigned voters = voters_of(sound);
    int left = __builtin_popcount(voters);
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        left -= (voters >> idx & 1) != 0 && sim->nodes[idx].log_files.contradicted ? 1 : 0;
    }
    return voters != 0 && !sound->log_files.contradicted && left <= __builtin_popcount(voters) / 2;
}

/* NULL: all is as promised. */
static const char *judge_sound_node(const struct sim_node *sound)
{
    for (raft_index index = fake_disk_snapshot_index(sound->copy) + 1;
         index <= sound->copy_files.watermark; index++) {
        struct slice was;
        struct slice is;
        raft_term term = fake_disk_entry(sound->copy, index, &was);
        if (fake_disk_entry(sound->disk, index, &is) != term || !slice_equal(was, is)) {
            return "it has dropped a committed entry";
        }
    }
    int leader = sim_leader(sound->sim);
    if (leader < 0) {
        return has_stopped_the_copies(sound) ? nullptr : "there is no leader";
    }
    bool votes = (voters_of(&sound->sim->nodes[leader]) >> sound->idx & 1) != 0;
    return sound->log_files.contradicted || !votes || leader == (int)sound->idx
               ? nullptr
               : "it follows a leader that lacks its committed entries";
}
