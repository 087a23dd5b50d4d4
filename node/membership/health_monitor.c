/* Health: measures this node's lag, exchanges reports with peers (health.h), and moves leadership
 * to a better connected voter.
 *
 * It has no timer. The replica's tick brings a turn every 300 ms at the latest, and a wake-up of
 * its own would cost an idle node more than all the rest. */
#include "node/dispatch/dispatch_internal.h"

static void add_connectivity(const struct dispatch *dispatch, struct frame_health *report);
static uint8_t count_voters_missing(const struct roles_view *view);
static void on_transferred(void *ctx, enum status status);

void dispatch_health_turn(struct dispatch *dispatch)
{
    struct replica_view replica;
    replica_view(dispatch->replica, &replica);
    struct leadership_progress progress = {
        .target_index = replica.leader ? replica.last_index : replica.leader_commit_index,
        .index = replica.leader ? replica.applied_index
                                : min_u64(replica.applied_index, replica.stored_index),
        .leader_silent = replica.leader_silent,
        .append_refused = replica.append_refused,
    };
    leadership_set_progress(&dispatch->leadership, &progress, dispatch->now_ns);
    if (replica.state != REPLICA_STATE_RUNNING ||
        !health_tick(dispatch->health, dispatch->now_ns)) {
        return;
    }
    struct frame_health own = {
        .term = dispatch->route.term,
        .leader_id = leadership_live_leader(&dispatch->leadership, dispatch->now_ns),
        .unfit = replica.disk_low || !dispatch_is_sound(dispatch) || dispatch->drain_cb != NULL ||
                 dispatch->leadership.lag.behind,
    };
    if (replica.role == REPLICA_MEMBER_ROLE_VOTER) {
        add_connectivity(dispatch, &own);
    }
    if (replica.serving && !replica.transferring) {
        struct roles_member members[MEMBERS_SEATS_MAX];
        struct roles_view view;
        dispatch_see_members(dispatch, members, &view);
        own.stalled = leadership_commit_stalled(&dispatch->leadership);
        own.voters_missing = count_voters_missing(&view);
        uint64_t better_id = health_better_leader(dispatch->health, &view, replica.term);
        if (better_id != 0 &&
            replica_transfer(dispatch->replica, better_id, on_transferred, dispatch) == STATUS_OK) {
            dispatch->stats.connectivity_transfers++;
            dispatch->view_changed = true;
            dispatch->unfinished = true;
        }
    }
    if (health_publish(dispatch->health, &own, dispatch->now_ns)) {
        buf_clear(&dispatch->frame);
        frame_health_encode(&own, &dispatch->frame);
        for (uint32_t i = 0; i < dispatch->peer_count; i++) {
            (void)dispatch_send_frame(dispatch, dispatch->peers_up[i], FRAME_TYPE_LEADER, false);
        }
    }
}

void dispatch_health(const struct dispatch *dispatch, struct dispatch_health *out_health)
{
    const struct leadership *leadership = &dispatch->leadership;
    uint64_t self_id = dispatch->view.node_id;
    *out_health = (struct dispatch_health){
        .leader_id = leadership_live_leader(leadership, dispatch->now_ns),
        .leader_of_peers = health_leader_of_peers(dispatch->health, self_id),
        .commit_stalled = leadership_commit_stalled(leadership),
    };
    if (leadership->replica.has_table && !leadership->replica.leader) {
        out_health->behind = leadership->lag.behind;
        out_health->lag_entries =
            sub_or_zero_u64(leadership->progress.target_index, leadership->progress.index);
        out_health->lag_ms = ns_to_ms_floor(lag_ns(&leadership->lag, dispatch->now_ns));
    }
    const struct frame_health *leader = health_report_of(dispatch->health, out_health->leader_id);
    if (leader != NULL) {
        out_health->commit_stalled = leader->stalled;
        out_health->voters_missing = leader->voters_missing;
    }
}

bool dispatch_peer_is_leaderless(const struct dispatch *dispatch, uint64_t peer_id)
{
    const struct frame_health *report = health_report_of(dispatch->health, peer_id);
    return report != NULL && report->leader_id == 0;
}

uint64_t dispatch_transfer_target(struct dispatch *dispatch)
{
    struct replica_view replica;
    replica_view(dispatch->replica, &replica);
    if (!replica.serving) {
        return 0;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    dispatch_see_members(dispatch, members, &view);
    struct replica_member logs[REPLICA_MEMBERS_MAX];
    CHECK(replica_members(dispatch->replica, logs) == view.count); /* in the same order */
    const struct replica_member *best = NULL;
    for (unsigned i = 0; i < view.count; i++) {
        if (health_may_lead(dispatch->health, &view, &members[i]) &&
            (best == NULL || logs[i].match_index > best->match_index)) {
            best = &logs[i];
        }
    }
    return best == NULL ? 0 : best->id;
}

static void add_connectivity(const struct dispatch *dispatch, struct frame_health *report)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(dispatch->replica, members);
    for (unsigned i = 0; i < count; i++) {
        if (members[i].link_up) {
            report->members_linked++;
        }
        if (members[i].link_up && members[i].role == REPLICA_MEMBER_ROLE_VOTER) {
            report->voters_linked++;
        }
    }
}

static uint8_t count_voters_missing(const struct roles_view *view)
{
    uint8_t missing = 0;
    for (unsigned i = 0; i < view->count; i++) {
        if (view->members[i].role == ROLE_VOTER && !roles_keeps_up(&view->members[i])) {
            missing++;
        }
    }
    return missing;
}

/* The view shows how it ended. */
static void on_transferred(void *ctx, enum status status)
{
    struct dispatch *dispatch = ctx;
    (void)status;
    dispatch->view_changed = true;
}
