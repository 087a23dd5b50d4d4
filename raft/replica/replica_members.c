/* Lists the members, runs one membership change at a time, and transfers leadership.
 *
 * The owner decides on a change, change_rules.h says whether it is safe now, and this file submits
 * it to libraft and waits. Every change must complete, also in three special cases: a refused
 * assignment (the guard's workaround L8), a successful catch-up whose entry then finds no disk
 * space, and the loss of leadership, which libraft does report. */
#include "raft/replica/replica_internal.h"

#include <inttypes.h>
#include <stdio.h>

#include "fsm/base/check.h"

static enum status may_change(const struct replica *replica);
static void note_removals(struct replica *replica);
static bool was_removed(const struct replica_removed *removed, uint64_t node_id);
static void view_of_change(const struct replica *replica, struct replica_member *members,
                           struct change_view *out_view);
static const struct replica_member *find(const struct change_view *view, uint64_t node_id);
static enum status begun(struct replica *replica, int code);
static bool change_running(const struct replica *replica);
static bool change_lost(const struct replica *replica);
static void on_change(struct raft_change *request, int code);
static void finish_change(struct replica *replica);
static uint64_t best_transfer_target(const struct replica *replica);
static void on_transfer(struct raft_transfer *request);
static void finish_transfer(struct replica *replica);
static int role_to_raft(enum role role);

unsigned replica_members(const struct replica *replica, struct replica_member *out_members)
{
    if (!replica_running(replica)) {
        return 0;
    }
    const struct raft *raft = &replica->raft;
    unsigned count = raft->configuration.n;
    CHECK(count <= REPLICA_MEMBERS_MAX);
    for (unsigned i = 0; i < count; i++) {
        const struct raft_server *server = &raft->configuration.servers[i];
        raft_index match = 0;
        if (raft->state == RAFT_LEADER) {
            CHECK(raft_match_index(raft, server->id, &match) == 0);
        }
        out_members[i] = (struct replica_member){
            .id = server->id,
            .role = replica_role_from_raft(server->role),
            .match_index = match,
            .link_up = server->id == raft->id || replica_links_up(replica, server->id),
        };
    }
    return count;
}

bool replica_has_member(const struct replica *replica, uint64_t node_id)
{
    const struct raft_configuration *configuration = &replica->raft.configuration;
    for (unsigned i = 0; replica_running(replica) && i < configuration->n; i++) {
        if (configuration->servers[i].id == node_id) {
            return true;
        }
    }
    return false;
}

bool replica_has_removed(const struct replica *replica, uint64_t node_id)
{
    return node_id != 0 && was_removed(&replica->removed, node_id);
}

enum status replica_admit(struct replica *replica, uint64_t node_id, replica_change_cb cb,
                          void *ctx)
{
    enum status st = may_change(replica);
    if (st != STATUS_OK) {
        return st;
    }
    if (node_id == 0) {
        return STATUS_INVALID;
    }
    struct replica_member members[REPLICA_MEMBERS_MAX];
    struct change_view view;
    view_of_change(replica, members, &view);
    note_removals(replica);
    bool member = find(&view, node_id) != nullptr || was_removed(&replica->removed, node_id);
    if (replica->change.running || (!member && !change_rules_may_admit(&view))) {
        return STATUS_BUSY;
    }
    if (!member && view.count >= REPLICA_MEMBERS_MAX) {
        return STATUS_LIMIT;
    }
    replica->change = (struct replica_change){
        .running = true,
        .done = member,
        .status = STATUS_OK,
        .cb = cb,
        .ctx = ctx,
        .node_id = node_id,
        .role = ROLE_SPARE,
    };
    if (member) {
        return STATUS_OK;
    }
    char address[24];
    (void)snprintf(address, sizeof address, "%" PRIu64, node_id);
    return begun(replica,
                 raft_add(&replica->raft, &replica->change.request, node_id, address, on_change));
}

enum status replica_assign(struct replica *replica, uint64_t node_id, enum role role,
                           replica_change_cb cb, void *ctx)
{
    enum status st = may_change(replica);
    if (st != STATUS_OK) {
        return st;
    }
    struct replica_member members[REPLICA_MEMBERS_MAX];
    struct change_view view;
    view_of_change(replica, members, &view);
    const struct replica_member *member = find(&view, node_id);
    if (member == nullptr || member->role == role || node_id == view.self_id ||
        (node_id_is_ephemeral(node_id) && role != ROLE_NONE)) {
        return STATUS_INVALID;
    }
    if (!change_rules_may_assign(&view, node_id, role)) {
        return STATUS_BUSY;
    }
    replica->change = (struct replica_change){
        .running = true,
        .cb = cb,
        .ctx = ctx,
        .node_id = node_id,
        .role = role,
    };
    struct raft_change *request = &replica->change.request;
    int code = role == ROLE_NONE
                   ? raft_remove(&replica->raft, request, node_id, on_change)
                   : guard_assign(replica->guard, request, node_id, role_to_raft(role), on_change);
    return begun(replica, code);
}

enum status replica_transfer(struct replica *replica, uint64_t node_id, replica_change_cb cb,
                             void *ctx)
{
    CHECK(!replica->notifying);
    if (replica->closing || replica->state == REPLICA_STATE_CLOSED) {
        return STATUS_CLOSING;
    }
    if (!replica_running(replica) || replica->raft.state != RAFT_LEADER) {
        return STATUS_NOT_LEADER;
    }
    if (replica->transfer.running || raft_transferee(&replica->raft) != 0) {
        return STATUS_BUSY;
    }
    node_id = node_id == 0 ? best_transfer_target(replica) : node_id;
    if (node_id == 0) {
        return STATUS_INVALID;
    }
    replica->transfer = (struct replica_transfer){.running = true, .cb = cb, .ctx = ctx};
    int code = raft_transfer(&replica->raft, &replica->transfer.request, node_id, on_transfer);
    if (code != 0) {
        replica->transfer.running = false;
        bool nobody = code == RAFT_NOTFOUND || code == RAFT_BADID;
        return nobody ? STATUS_INVALID : status_from_raft(code);
    }
    return STATUS_OK;
}

void replica_members_turn(struct replica *replica)
{
    if (replica_running(replica)) {
        note_removals(replica);
    }
    if (replica->change.done) {
        finish_change(replica);
    }
    if (replica->transfer.done) {
        finish_transfer(replica);
    }
    if (!replica_running(replica) || replica->raft.state != RAFT_LEADER) {
        return;
    }
    if (change_lost(replica)) {
        replica->raft.legacy.change = nullptr;
        replica->change.status = STATUS_DISK_FULL;
        finish_change(replica);
    }
}

uint64_t replica_members_timer_ns(const struct replica *replica)
{
    return replica->change.done || replica->transfer.done ? 0 : UINT64_MAX;
}

void replica_members_abandon(struct replica *replica)
{
    if (replica->change.running) {
        if (!replica->change.done) {
            replica->change.status = STATUS_LEADERSHIP_LOST;
        }
        finish_change(replica);
    }
    if (replica->transfer.running) {
        finish_transfer(replica);
    }
}

/* --- the change */

static enum status may_change(const struct replica *replica)
{
    CHECK(!replica->notifying);
    if (replica->closing || replica->state == REPLICA_STATE_CLOSED) {
        return STATUS_CLOSING;
    }
    if (!replica_running(replica) || replica->raft.state != RAFT_LEADER ||
        raft_transferee(&replica->raft) != 0) {
        return STATUS_NOT_LEADER;
    }
    return replica_serving(replica) ? STATUS_OK : STATUS_NOT_SERVING;
}

/* Only committed configurations count: a node whose addition was lost has not been removed. */
static void note_removals(struct replica *replica)
{
    struct replica_removed *removed = &replica->removed;
    const struct raft_configuration *committed = &replica->raft.configuration_committed;
    if (replica->raft.configuration_committed_index <= removed->index) {
        return;
    }
    for (unsigned i = 0; i < removed->member_count; i++) {
        bool stays = false;
        for (unsigned j = 0; j < committed->n; j++) {
            stays = stays || committed->servers[j].id == removed->members[i];
        }
        if (!stays) {
            removed->ids[removed->next_idx++ % REPLICA_REMOVED_MAX] = removed->members[i];
        }
    }
    removed->index = replica->raft.configuration_committed_index;
    removed->member_count = (unsigned)min_u64(committed->n, REPLICA_MEMBERS_MAX);
    for (unsigned i = 0; i < removed->member_count; i++) {
        removed->members[i] = committed->servers[i].id;
    }
}

static bool was_removed(const struct replica_removed *removed, uint64_t node_id)
{
    for (unsigned i = 0; i < REPLICA_REMOVED_MAX; i++) {
        if (removed->ids[i] == node_id) {
            return true;
        }
    }
    return false;
}

static void view_of_change(const struct replica *replica, struct replica_member *members,
                           struct change_view *out_view)
{
    const struct raft *raft = &replica->raft;
    struct replica_view view;
    replica_view(replica, &view);
    *out_view = (struct change_view){
        .self_id = raft->id,
        .members = members,
        .count = replica_members(replica, members),
        .last_index = view.last_index,
        .change_index = raft->configuration_committed_index,
        .running = change_running(replica),
        .serving = replica->lead.serving,
    };
}

static const struct replica_member *find(const struct change_view *view, uint64_t node_id)
{
    for (unsigned i = 0; i < view->count; i++) {
        if (view->members[i].id == node_id) {
            return &view->members[i];
        }
    }
    return nullptr;
}

/* Handles the `code` with which libraft accepted or refused a membership change, and returns it as
 * a status. */
static enum status begun(struct replica *replica, int code)
{
    if (code != 0) {
        replica->change.running = false;
        return status_from_raft(code);
    }
    replica_log(replica, 2, "change", " node=%016" PRIx64 " role=%s", replica->change.node_id,
                role_name(replica->change.role));
    return STATUS_OK;
}

static bool change_running(const struct replica *replica)
{
    const struct raft *raft = &replica->raft;
    return replica->change.running || raft->configuration_uncommitted_index != 0 ||
           raft->leader_state.promotee_id != 0;
}

/* Returns true if libraft has silently dropped a promotion. When the member has caught up but the
 * entry is refused for lack of space, libraft forgets the promotion, keeps the request and never
 * calls back. */
static bool change_lost(const struct replica *replica)
{
    const struct raft *raft = &replica->raft;
    return replica->change.running && !replica->change.done &&
           raft->legacy.change == &replica->change.request &&
           replica->change.request.catch_up_id == 0 && raft->leader_state.promotee_id == 0 &&
           raft->configuration_uncommitted_index == 0;
}

static void on_change(struct raft_change *request, int code)
{
    struct replica_change *change = CONTAINER_OF(request, struct replica_change, request);
    change->done = true;
    change->status = status_from_raft(code);
}

static void finish_change(struct replica *replica)
{
    struct replica_change change = replica->change;
    replica->change = (struct replica_change){0};
    replica_log(replica, change.status == STATUS_OK ? 2 : 1, "change_done",
                " node=%016" PRIx64 " role=%s status=%s", change.node_id, role_name(change.role),
                status_name(change.status));
    replica_enter(replica);
    change.cb(change.ctx, change.status);
    replica_leave(replica);
}

/* --- transfer */

/* Returns the id of the reachable voter, other than this node, with the longest log; 0 if there is
 * none. Libraft's own choice would ignore reachability. */
static uint64_t best_transfer_target(const struct replica *replica)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(replica, members);
    const struct replica_member *target = nullptr;
    for (unsigned i = 0; i < count; i++) {
        const struct replica_member *member = &members[i];
        if (member->role == ROLE_VOTER && member->id != replica->raft.id && member->link_up &&
            (target == nullptr || member->match_index > target->match_index)) {
            target = member;
        }
    }
    return target == nullptr ? 0 : target->id;
}

static void on_transfer(struct raft_transfer *request)
{
    struct replica_transfer *transfer = CONTAINER_OF(request, struct replica_transfer, request);
    transfer->done = true;
}

/* Completes the leadership transfer. libraft's callback does not distinguish success from a
 * timeout, so the transfer counts as successful if this node now follows a leader. */
static void finish_transfer(struct replica *replica)
{
    struct replica_transfer transfer = replica->transfer;
    replica->transfer = (struct replica_transfer){0};
    const struct raft *raft = &replica->raft;
    bool moved = replica_running(replica) && raft->state == RAFT_FOLLOWER &&
                 raft->follower_state.current_leader.id != 0;
    replica_enter(replica);
    transfer.cb(transfer.ctx, moved ? STATUS_OK : STATUS_NO_LEADER);
    replica_leave(replica);
}

/* --- roles */

enum role replica_role_from_raft(int role)
{
    return role == RAFT_VOTER     ? ROLE_VOTER
           : role == RAFT_STANDBY ? ROLE_STANDBY
           : role == RAFT_SPARE   ? ROLE_SPARE
                                  : ROLE_NONE;
}

static int role_to_raft(enum role role)
{
    CHECK(role != ROLE_NONE);
    return role == ROLE_VOTER ? RAFT_VOTER : role == ROLE_STANDBY ? RAFT_STANDBY : RAFT_SPARE;
}
