/* The faults begin where a leader sends a message, since a change is under way only briefly. */
#include "tests/sim/sim_changes.h"

#include "fsm/base/alloc.h"
#include "raft/wire/message_codec.h"
#include "tests/sim/sim_accidents.h"
#include "tests/sim/sim_faults.h"

#define SETTINGS_MS_MAX 600u /* between two new settings */
#define DOOMED_MS_MAX   10u  /* from the change that a leader cannot store to its crash */
#define DOWN_MS_MAX     300u
#define SETTLE_MS_MAX   20000u

#define NOTICES_LOST_PER_MILLE 800u
#define DOOMED_PER_MILLE       300u

struct sim_changes {
    bool is_over;

    /* The one `cluster set` under way, and the process that has it; NULL: none. */
    struct sim_node *asked;
    unsigned asked_incarnation;
    struct dispatch_call call;
    struct proto_request request;

    uint64_t sent_index; /* of the last change that a leader has sent */
    uint64_t sent_term;
    struct sim_node *doomed; /* the leader whose disk will never have that change; NULL: none */
    uint64_t reached;        /* the peers that it still reaches: a bit for each id modulo 64 */
    uint64_t crash_ns;
    uint64_t start_ns[SIM_NODES_MAX]; /* when a crashed leader starts again; 0: it has */
};

static void note_change(struct sim_node *leader, uint64_t index, uint64_t term)
{
    struct sim *sim = leader->sim;
    struct sim_changes *changes = sim->changes;
    bool is_new = term > changes->sent_term || index > changes->sent_index;
    if (!is_new || term < changes->sent_term) {
        return;
    }
    changes->sent_index = index;
    changes->sent_term = term;
    if (changes->doomed == nullptr && rng_chance(&sim->rng, DOOMED_PER_MILLE)) {
        leader->disk_odd = true;
        fake_disk_starve(leader->disk, true); /* a crash loses what waits for space */
        changes->doomed = leader;
        changes->reached = rng_next(&sim->rng);
        changes->crash_ns = sim->clock.now_ns + rng_below(&sim->rng, DOOMED_MS_MAX) * SIM_MS;
    }
}

bool sim_changes_refuses(struct sim_node *from, uint64_t peer_id, struct slice bytes)
{
    struct sim *sim = from->sim;
    struct sim_changes *changes = sim->changes;
    struct message message;
    if (changes == nullptr || changes->is_over || message_decode(bytes, &message) != STATUS_OK) {
        return false;
    }
    bool is_notice = false;
    if (message.kind == MESSAGE_KIND_APPEND_ENTRIES) {
        const struct raft_append_entries *append = &message.raft.append_entries;
        is_notice = append->n_entries == 0 && append->leader_commit >= changes->sent_index &&
                    append->prev_log_index == changes->sent_index;
        for (unsigned idx = 0; idx < append->n_entries; idx++) {
            if (append->entries[idx].type == RAFT_CHANGE) {
                note_change(from, append->prev_log_index + 1 + idx, append->entries[idx].term);
            }
        }
    }
    message_release(&message);
    return (from == changes->doomed && (changes->reached >> peer_id % 64 & 1) == 0) ||
           (is_notice && rng_chance(&sim->rng, NOTICES_LOST_PER_MILLE));
}

static void crash_and_start(struct sim *sim)
{
    struct sim_changes *changes = sim->changes;
    uint64_t now_ns = sim->clock.now_ns;
    if (changes->doomed != nullptr && now_ns >= changes->crash_ns) {
        sim_note(sim, "leader loses a change", changes->doomed->idx, changes->sent_index);
        sim->accidents++;
        sim_accident_kill(changes->doomed);
        changes->start_ns[changes->doomed->idx] =
            now_ns + rng_below(&sim->rng, DOWN_MS_MAX) * SIM_MS;
        changes->doomed = nullptr;
    }
    for (unsigned idx = 0; idx < sim->config.nodes; idx++) {
        if (changes->start_ns[idx] != 0 && now_ns >= changes->start_ns[idx]) {
            changes->start_ns[idx] = 0;
            sim_accident_start(&sim->nodes[idx]);
        }
    }
}

static void on_delivered(void *arg)
{
    struct sim_changes *changes = arg;
    struct sim_node *node = changes->asked;
    changes->asked = nullptr;
    dispatch_delivered(node->dispatch, &changes->call, true, sim_local_ns(node));
}

static void on_answered(struct dispatch_call *call, const struct proto_reply *)
{
    struct sim_changes *changes = call->ctx;
    sim_at(changes->asked, changes->asked->sim->clock.now_ns, on_delivered, changes);
}

static uint32_t setting_bit(const char *name)
{
    unsigned idx = 0;
    CHECK(settings_find(slice_text(name), &idx));
    return 1u << idx;
}

static bool is_asking(const struct sim_changes *changes)
{
    return changes->asked != nullptr && changes->asked->incarnation == changes->asked_incarnation;
}

/* Does nothing without a leader, or while the last call is under way. */
static void want_members(struct sim *sim, uint64_t voters, uint64_t standbys)
{
    struct sim_changes *changes = sim->changes;
    if (sim_leader(sim) < 0 || is_asking(changes)) {
        return;
    }
    struct sim_node *leader = &sim->nodes[sim_leader(sim)];
    changes->request = (struct proto_request){
        .method = PROTO_METHOD_CLUSTER_SET,
        .op = {.kind = OP_KIND_CONFIGURE,
               .settings = {.voters_wanted = voters, .standbys_wanted = standbys},
               .settings_given = setting_bit("voters_wanted") | setting_bit("standbys_wanted")},
    };
    changes->call = (struct dispatch_call){
        .request = &changes->request,
        .deadline_ns = sim_local_ns(leader) + SETTINGS_MS_MAX * SIM_MS,
        .on_done = on_answered,
        .ctx = changes,
    };
    enum status status = dispatch_submit(leader->dispatch, &changes->call, sim_local_ns(leader));
    changes->asked = status == STATUS_OK ? leader : nullptr;
    changes->asked_incarnation = leader->incarnation;
    sim_note(sim, "wanted", voters, standbys);
    sim_turn_soon(leader);
}

static bool wants_first_members(const struct sim *sim)
{
    int leader = sim_leader(sim);
    if (leader < 0 || is_asking(sim->changes)) {
        return false;
    }
    const struct settings *settings = fsm_settings(replica_fsm(sim->nodes[leader].replica));
    return settings->voters_wanted == sim->config.voters &&
           settings->standbys_wanted == STANDBYS_WANTED_DEFAULT;
}

void sim_changes_run(struct sim *sim, uint64_t seconds)
{
    sim->changes = xcalloc(1, sizeof *sim->changes);
    uint64_t settings_ms = 0;
    for (uint64_t ms = 0; ms < seconds * 1000 && sim->failure[0] == '\0'; ms++) {
        if (ms == settings_ms) {
            uint64_t voters = 1 + 2 * rng_below(&sim->rng, 3);
            want_members(sim, voters, rng_below(&sim->rng, sim->config.nodes));
            settings_ms += 1 + rng_below(&sim->rng, SETTINGS_MS_MAX);
        }
        sim_steps(sim, 1);
        crash_and_start(sim);
    }
    sim->changes->is_over = true;
    sim_faults_heal(sim);
    for (unsigned ms = 0; ms < SETTLE_MS_MAX && (ms == 0 || !wants_first_members(sim)); ms += 500) {
        want_members(sim, sim->config.voters, STANDBYS_WANTED_DEFAULT);
        sim_steps(sim, 500);
    }
}
