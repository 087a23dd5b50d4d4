/* Connects the pure rules to the replica, and counts the growth of the proposals under way: they
 * can hold more leases than the last tenth of a small budget. */
#include "node/dispatch/memory/memory_control.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"
#include "fsm/fsm_memory.h"
#include "node/dispatch/memory/forgetter.h"
#include "node/dispatch/memory/memory_gate.h"
#include "node/dispatch/memory/memory_notices.h"

/* The search for the largest namespaces visits every namespace, so its result is kept this long. */
#define SEARCH_PAUSE_NS   (100u * NS_PER_MS)
#define HANDOVER_PAUSE_NS (3 * NS_PER_S)
#define ONE_KEY_COST_MAX  4096u /* about the most that a command on one key adds */
#define ENDING_BUCKETS    256u
#define ENTRY_DELAY_MS    50u /* how long a proposal may wait for its entry, under usual load */
#define DETAIL_LEN        256u

struct memory_control {
    struct replica *replica;
    struct view *view;
    struct health_monitor *monitor;
    struct memory_notices *notices;
    struct forgetter *forgetter;
    bool no_vote;
    struct memory_plan plan;
    uint64_t cluster_budget_len;
    /* While the proposals under way add less than this, no rule applies, and none is computed. */
    uint64_t roomy_len;
    uint64_t growth_len;      /* of the proposals under way */
    uint32_t configure_count; /* the operators' changes of settings among them */
    /* The purges and release_alls among them, by a hash of their namespace and owner. */
    uint32_t ending_counts[ENDING_BUCKETS];
    uint64_t expired_ms; /* trim_at_expiry() has seen the leases that expire before this time */
    /* The longest grace that adoptions have asked for, and until when tombstones are kept for it.
     */
    uint64_t grace_ms;
    uint64_t grace_until_ns;
    uint64_t search_at_ns;
    uint64_t handover_at_ns;
    char detail[DETAIL_LEN];
};

static void replan(struct memory_control *control, uint64_t memory_len);
static bool is_roomy(const struct memory_control *control);
static void note_grace(struct memory_control *control, uint64_t grace_ms);
static uint64_t needed_grace_ms(const struct memory_control *control);
static enum status admit(struct memory_control *control, const struct op *op,
                         struct memory_claim *out_claim);
static bool propose_trimmed(struct memory_control *control, const struct op *op,
                            const struct replica_command *command);
static uint32_t *ending_count_of(struct memory_control *control, struct slice ns,
                                 struct slice owner);
static bool leads(const struct memory_control *control);
static struct memory_gate gate_of(const struct memory_control *control);
static enum status status_of(struct memory_control *control, const struct memory_gate *gate,
                             const struct op *op, enum memory_verdict verdict);
static void find_largest(struct memory_control *control, const struct fsm *fsm);
static bool may_forget(struct memory_control *control);
static void trim_at_expiry(struct memory_control *control, const struct fsm *fsm);
static void hand_over(struct memory_control *control);

struct memory_control *memory_control_create(struct replica *replica, struct outbox *outbox,
                                             struct view *view, struct health_monitor *monitor,
                                             bool no_vote)
{
    struct memory_control *control = xmalloc(sizeof *control);
    *control = (struct memory_control){
        .replica = replica,
        .view = view,
        .monitor = monitor,
        .no_vote = no_vote,
        .notices = memory_notices_create(replica, outbox),
        .forgetter = forgetter_create(replica),
        .cluster_budget_len = MEMORY_UNLIMITED,
    };
    replan(control, MEMORY_UNLIMITED);
    return control;
}

void memory_control_destroy(struct memory_control *control)
{
    CHECK(control->growth_len == 0 && control->configure_count == 0);
    forgetter_destroy(control->forgetter);
    memory_notices_destroy(control->notices);
    free(control);
}

void memory_control_set_memory(struct memory_control *control, uint64_t memory_len)
{
    replan(control, min_u64(memory_len, MEMORY_UNLIMITED));
    memory_notices_set_budget(control->notices, control->plan.budget_len);
    memory_control_on_view(control);
}

const struct memory_plan *memory_control_plan(const struct memory_control *control)
{
    return &control->plan;
}

uint64_t memory_control_cluster_budget(const struct memory_control *control)
{
    return control->cluster_budget_len;
}

void memory_control_on_applied(struct memory_control *control)
{
    replan(control, control->plan.memory_len);
}

void memory_control_on_view(struct memory_control *control)
{
    control->cluster_budget_len = memory_notices_cluster_budget(control->notices);
    replan(control, control->plan.memory_len);
}

void memory_control_peer_up(struct memory_control *control, uint64_t peer_id)
{
    memory_notices_peer_up(control->notices, peer_id);
}

void memory_control_receive(struct memory_control *control, uint64_t peer_id, struct slice notice)
{
    memory_notices_receive(control->notices, peer_id, notice);
    memory_control_on_view(control);
}

void memory_control_turn(struct memory_control *control, bool may_propose)
{
    memory_notices_turn(control->notices);
    if (is_roomy(control) || !leads(control)) {
        return;
    }
    if (control->plan.used_len > control->plan.budget_len &&
        control->plan.budget_len < control->cluster_budget_len) {
        hand_over(control);
    }
    if (!may_propose) {
        return;
    }
    struct memory_gate gate = gate_of(control);
    gate.grace_ms = needed_grace_ms(control);
    uint64_t retention_ms = memory_gate_retention_ms(&gate);
    if (retention_ms != 0 && may_forget(control)) {
        forgetter_forget(control->forgetter, retention_ms);
    }
    if (memory_gate_trims_departures(&gate) && may_forget(control)) {
        trim_at_expiry(control, gate.fsm);
    }
}

enum status memory_control_admit(struct memory_control *control, const struct op *op,
                                 struct memory_claim *out_claim)
{
    if (op->adopt) {
        note_grace(control, op->grace_ms);
    }
    if (is_roomy(control) && op->key_count == 1) {
        out_claim->growth_len = ONE_KEY_COST_MAX;
        control->growth_len += ONE_KEY_COST_MAX;
        return STATUS_OK;
    }
    return admit(control, op, out_claim);
}

void memory_control_release(struct memory_control *control, struct memory_claim *claim)
{
    CHECK(control->growth_len >= claim->growth_len);
    control->growth_len -= claim->growth_len;
    control->configure_count -= claim->configures ? 1 : 0;
    if (claim->ending_count != nullptr) {
        --*claim->ending_count;
    }
    *claim = (struct memory_claim){0};
}

enum status memory_control_propose(struct memory_control *control, const struct op *op,
                                   const struct replica_command *command)
{
    if (!is_roomy(control) && propose_trimmed(control, op, command)) {
        return STATUS_OK;
    }
    return replica_propose(control->replica, command->bytes, command->proposal);
}

struct slice memory_control_explain(struct memory_control *control)
{
    struct slice largest = memory_notices_largest(control->notices);
    (void)snprintf(control->detail, sizeof control->detail,
                   "the voters' memory is full. Release leases or add memory; `tenure doctor` says "
                   "more%s%.*s",
                   largest.len > 0 ? ". Largest namespaces: " : "", (int)largest.len,
                   (const char *)largest.base);
    return slice_text(control->detail);
}

static void replan(struct memory_control *control, uint64_t memory_len)
{
    const struct fsm *fsm = replica_fsm(control->replica);
    /* Connections cannot be given back, so a node that may be sent a table keeps room for it. */
    bool stays_empty = control->no_vote && (fsm == nullptr || fsm_index(fsm) == 0);
    control->plan = stays_empty
                        ? memory_plan_without_table(memory_len)
                        : memory_plan_of(memory_len, fsm == nullptr ? 0 : fsm_memory_cost(fsm));
    struct memory_gate gate = gate_of(control);
    uint64_t share_len =
        min_u64(control->plan.budget_len, control->cluster_budget_len) / MEMORY_GATE_ROOM_SHARES;
    bool trims = fsm != nullptr && memory_gate_trims_departures(&gate);
    control->roomy_len = trims ? 0 : sub_or_zero_u64(share_len, control->plan.used_len);
    replica_set_memory(control->replica, (struct replica_memory){
                                             .tables_len_max = control->plan.budget_len,
                                             .log_len_max = control->plan.log_len_max,
                                         });
}

static bool is_roomy(const struct memory_control *control)
{
    return control->growth_len < control->roomy_len;
}

static void note_grace(struct memory_control *control, uint64_t grace_ms)
{
    uint64_t retention_ms = fsm_settings(replica_fsm(control->replica))->tombstone_retention_ms;
    if (grace_ms >= needed_grace_ms(control) && grace_ms <= retention_ms) {
        control->grace_ms = grace_ms;
        control->grace_until_ns = view_now_ns(control->view) + ms_to_ns(retention_ms);
    }
}

static uint64_t needed_grace_ms(const struct memory_control *control)
{
    return view_now_ns(control->view) < control->grace_until_ns ? control->grace_ms : 0;
}

static enum status admit(struct memory_control *control, const struct op *op,
                         struct memory_claim *out_claim)
{
    struct memory_claim claim = {
        .configures = op->kind == OP_KIND_CONFIGURE,
    };
    struct memory_gate gate = gate_of(control);
    if (op->kind == OP_KIND_RENEW_ALL) {
        bool may_end = *ending_count_of(control, op->ns, op->owner) > 0 ||
                       *ending_count_of(control, op->ns, (struct slice){0}) > 0;
        gate.renewal_ms =
            may_end ? UINT64_MAX : replica_clock_ms(control->replica) + ENTRY_DELAY_MS;
    }
    enum memory_verdict verdict = memory_gate_check(&gate, op, &claim.growth_len);
    /* A node that does not lead has an outdated table, and its replica refuses the proposal. */
    bool passes = verdict == MEMORY_VERDICT_PASS || !leads(control);
    enum status status = passes ? STATUS_OK : status_of(control, &gate, op, verdict);
    if (status == STATUS_OK) {
        control->growth_len += claim.growth_len;
        control->configure_count += claim.configures ? 1 : 0;
        if (op->kind == OP_KIND_PURGE || op->kind == OP_KIND_RELEASE_ALL) {
            claim.ending_count = ending_count_of(control, op->ns, op->owner);
            ++*claim.ending_count;
        }
        *out_claim = claim;
    }
    return status;
}

/* Returns true if the operation ends a lease whose owner has too many departures, and has been
 * proposed so that this owner forgets some. */
static bool propose_trimmed(struct memory_control *control, const struct op *op,
                            const struct replica_command *command)
{
    bool ends_lease = op->kind == OP_KIND_RELEASE || op->kind == OP_KIND_TAKE || op->destroy;
    struct memory_gate gate = gate_of(control);
    if (!ends_lease || !leads(control) || !memory_gate_trims_departures(&gate)) {
        return false;
    }
    uint64_t departures_max =
        memory_gate_departures_max(fsm_memory_departures(gate.fsm, op->ns, op->keys[0].key));
    return departures_max != 0 && may_forget(control) &&
           forgetter_trim(control->forgetter, departures_max, command);
}

/* A purge has no owner. */
static uint32_t *ending_count_of(struct memory_control *control, struct slice ns,
                                 struct slice owner)
{
    uint64_t hash = digest_slice(digest_slice(0, ns), owner);
    return &control->ending_counts[hash % ENDING_BUCKETS];
}

static bool leads(const struct memory_control *control)
{
    return view_replica(control->view)->serving && replica_fsm(control->replica) != nullptr;
}

static struct memory_gate gate_of(const struct memory_control *control)
{
    return (struct memory_gate){
        .fsm = replica_fsm(control->replica),
        .budget_len = control->cluster_budget_len,
        .used_len = control->plan.used_len + control->growth_len,
    };
}

static enum status status_of(struct memory_control *control, const struct memory_gate *gate,
                             const struct op *op, enum memory_verdict verdict)
{
    if (verdict == MEMORY_VERDICT_WAIT) {
        return STATUS_BUSY;
    }
    find_largest(control, gate->fsm);
    /* The proposals under way may take less than their estimate, so they cause no refusal. */
    struct memory_gate applied = *gate;
    applied.used_len = control->plan.used_len;
    uint64_t growth_len;
    bool may_fit = memory_gate_check(&applied, op, &growth_len) != verdict;
    return may_fit || memory_gate_makes_room(gate) ? STATUS_BUSY : STATUS_LIMIT;
}

/* Also tells the peers, before the refusal that names them reaches these. */
static void find_largest(struct memory_control *control, const struct fsm *fsm)
{
    if (view_now_ns(control->view) >= control->search_at_ns) {
        control->search_at_ns = view_now_ns(control->view) + SEARCH_PAUSE_NS;
        struct fsm_held held = fsm_memory_held(fsm);
        memory_notices_set_largest(control->notices, &held.by_cost);
    }
}

static bool may_forget(struct memory_control *control)
{
    const struct replica_view *replica = view_replica(control->view);
    return control->configure_count == 0 &&
           forgetter_prepare(control->forgetter, replica->node_id, replica->term);
}

/* The next entry will remove the leases that have just expired, after its last command. One of them
 * is removed within a pair instead, so that its owner forgets departures. */
static void trim_at_expiry(struct memory_control *control, const struct fsm *fsm)
{
    uint64_t now_ms = replica_clock_ms(control->replica);
    struct fsm_expired expired = fsm_memory_expired(fsm, control->expired_ms, now_ms);
    control->expired_ms = now_ms;
    uint64_t departures_max = memory_gate_departures_max(expired.departure_count);
    if (departures_max != 0) {
        forgetter_trim_expired(control->forgetter, departures_max, expired.ns, expired.key);
    }
}

/* The kernel may soon kill this node, which then costs no failover. */
static void hand_over(struct memory_control *control)
{
    if (view_now_ns(control->view) < control->handover_at_ns) {
        return;
    }
    control->handover_at_ns = view_now_ns(control->view) + HANDOVER_PAUSE_NS;
    uint64_t target_id = health_monitor_transfer_target(control->monitor);
    if (target_id != 0 &&
        memory_notices_budget_of(control->notices, target_id) >= control->cluster_budget_len) {
        /* After a failure, the next attempt follows the pause. */
        (void)view_transfer_leadership(control->view, target_id);
    }
}
