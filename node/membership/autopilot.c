/* Members: while this node leads, it takes one step after the other towards the voters and standbys
 * that the cluster was designed for. roles.h says which, the replica whether now; here is when to
 * ask. */
#include "node/dispatch/dispatch_internal.h"

/* What is not looked at did not happen, as members.h has it. */
#define LOOK_NS (1000u * NS_PER_MS)

/* While something is about to be well: a change under way, a log that catches up. */
#define LOOK_SOON_NS (20u * NS_PER_MS)

/* Between two attempts to hand leadership over: nobody is served for the time of an election while
 * one of them fails. */
#define HEIR_NS (2000u * NS_PER_MS)

/* The same of a leader that is isolated: those who reach it are served while it leads. */
#define HEIR_ISOLATED_NS (20ull * NS_PER_S)

/* Who did not catch up within this is not waited for. */
#define SOON_NS (10ull * NS_PER_S)

_Static_assert(REPLICA_MEMBERS_MAX <= MEMBERS_SEATS_MAX, "every member has a seat");

static void look(struct dispatch *dispatch);
static void see_design(const struct dispatch *dispatch, struct roles_view *out_view);
static bool waits_for_standby(const struct roles_view *view);
static bool take_step(struct dispatch *dispatch, const struct roles_view *view,
                      const struct roles_step *step);
static void on_changed(void *ctx, enum status status);
static void on_transferred(void *ctx, enum status status);
static void on_leads(struct replica_read *read, enum status status, struct read_point point);
static enum role role_from_replica(enum replica_member_role role);
static enum replica_member_role role_to_replica(enum role role);

void dispatch_set_gossip(struct dispatch *dispatch, const struct swim *swim)
{
    dispatch->swim = swim;
    dispatch->look_at_ns = 0;
}

void dispatch_admitted(struct dispatch *dispatch)
{
    dispatch->admitted = true;
}

void dispatch_begin_anew(struct dispatch *dispatch)
{
    dispatch->admitted = false;
    dispatch->spare_index = 0;
    leadership_init(&dispatch->leadership);
    dispatch_see_view(dispatch);
}

void dispatch_members_turn(struct dispatch *dispatch)
{
    const struct replica_view *view = &dispatch->view;
    if (!view->serving || view->transferring) {
        dispatch->look_at_ns = UINT64_MAX;
        return;
    }
    if (dispatch->look_term != view->term) {
        dispatch->look_term = view->term;
        dispatch->members = (struct members){0};
        dispatch->roles = (struct roles){0};
    }
    if (dispatch->now_ns >= dispatch->look_at_ns) {
        look(dispatch);
    }
}

/* Take a step if there is one, and say when to look again. */
static void look(struct dispatch *dispatch)
{
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    dispatch_see_members(dispatch, members, &view);
    uint64_t heir_id = roles_heir(&view, dispatch->heirs);
    if (heir_id != 0 && dispatch->now_ns >= dispatch->heir_at_ns &&
        replica_transfer(dispatch->replica, heir_id, on_transferred, dispatch) == STATUS_OK) {
        dispatch->heirs++;
        dispatch->heir_at_ns = dispatch->now_ns + (view.isolated ? HEIR_ISOLATED_NS : HEIR_NS);
        dispatch->view_changed = true;
        dispatch->look_at_ns = UINT64_MAX;
        return;
    }
    struct roles_step step = roles_next(&dispatch->roles, &view);
    bool soon = step.id != 0 ? !take_step(dispatch, &view, &step) : waits_for_standby(&view);
    dispatch->look_at_ns = min_u64(dispatch->now_ns + (soon ? LOOK_SOON_NS : LOOK_NS),
                                   roles_timer_ns(&dispatch->roles, &view));
}

void dispatch_see_members(struct dispatch *dispatch,
                          struct roles_member out_members[MEMBERS_SEATS_MAX],
                          struct roles_view *out_view)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(dispatch->replica, members);
    struct members_seat seats[REPLICA_MEMBERS_MAX];
    const struct transport *transport = &dispatch->transport;
    for (unsigned i = 0; i < count; i++) {
        seats[i] = (struct members_seat){
            .id = members[i].id,
            .role = role_from_replica(members[i].role),
            .match_index = members[i].match_index,
            .link_up = members[i].link_up,
            .one_way =
                transport->one_way != NULL && transport->one_way(transport->ctx, members[i].id),
        };
    }
    struct replica_view replica;
    replica_view(dispatch->replica, &replica);
    struct members_view seen = {
        .swim = dispatch->swim,
        .self_id = replica.node_id,
        .seats = seats,
        .seat_count = count,
        .last_index = replica.last_index,
        .commit_index = replica.commit_index,
        .format = fsm_format(replica_fsm(dispatch->replica)),
        .now_ns = dispatch->now_ns,
    };
    members_for_roles(&dispatch->members, &seen, out_members);
    for (unsigned i = 0; i < count; i++) {
        bool relieved = dispatch_relieved(dispatch, out_members[i].id);
        out_members[i].may_vote = out_members[i].may_vote && !relieved;
    }
    *out_view = (struct roles_view){
        .self_id = replica.node_id,
        .isolated = members_self_isolated(&seen),
        .members = out_members,
        .count = count,
        .now_ns = dispatch->now_ns,
    };
    see_design(dispatch, out_view);
}

unsigned dispatch_voters_up(struct dispatch *dispatch)
{
    if (!dispatch->view.serving) {
        return 0;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    dispatch_see_members(dispatch, members, &view);
    unsigned voters_up = 0;
    for (unsigned i = 0; i < view.count; i++) {
        voters_up += members[i].role == ROLE_VOTER && roles_keeps_up(&members[i]) ? 1 : 0;
    }
    return voters_up;
}

/* What the cluster was designed for, the same on every node that comes to lead it. */
static void see_design(const struct dispatch *dispatch, struct roles_view *out_view)
{
    const struct settings *settings = fsm_settings(replica_fsm(dispatch->replica));
    out_view->voters_wanted = (unsigned)settings->voters_wanted;
    out_view->standbys_wanted = (unsigned)settings->standbys_wanted;
    out_view->replace_after_ns = ms_to_ns(settings->replace_after_ms);
}

static bool waits_for_standby(const struct roles_view *view)
{
    bool waits = false;
    for (unsigned i = 0; i < view->count; i++) {
        const struct roles_member *member = &view->members[i];
        waits = waits || (member->role == ROLE_STANDBY && member->there && !roles_well(member) &&
                          view->now_ns - member->ill_since_ns < SOON_NS);
    }
    return waits;
}

/* A voter becomes a spare by way of standby, so that its log tells it. */
static bool take_step(struct dispatch *dispatch, const struct roles_view *view,
                      const struct roles_step *step)
{
    enum role role = step->role;
    for (unsigned i = 0; i < view->count; i++) {
        const struct roles_member *member = &view->members[i];
        if (member->id == step->id && member->role == ROLE_VOTER && role == ROLE_SPARE) {
            role = ROLE_STANDBY;
        }
    }
    return replica_assign(dispatch->replica, step->id, role_to_replica(role), on_changed,
                          dispatch) == STATUS_OK;
}

/* Whether it was done shows in the members. */
static void on_changed(void *ctx, enum status status)
{
    struct dispatch *dispatch = ctx;
    (void)status;
    dispatch->look_at_ns = 0;
}

static void on_transferred(void *ctx, enum status status)
{
    struct dispatch *dispatch = ctx;
    (void)status;
    dispatch->view_changed = true;
}

/* --- those who don't hear it from the log */

/* A spare may have been more before; then it has a log that says so, and ends there. While a change
 * is under way spares are told nothing: it may be lost with this leader, and would leave a standby
 * that takes itself for a spare. */
void dispatch_tell_role(struct dispatch *dispatch, uint64_t peer_id, bool member)
{
    struct strangers *strangers = &dispatch->strangers;
    struct replica_view replica;
    replica_view(dispatch->replica, &replica);
    if (member && replica.changing) {
        return;
    }
    if (member) {
        struct frame_role_told frame = {.term = dispatch->view.term, .member = true};
        buf_clear(&dispatch->frame);
        frame_role_encode(&frame, &dispatch->frame);
        (void)dispatch_send_frame(dispatch, peer_id, FRAME_TYPE_ROLE, false);
    } else if (!strangers->reading && strangers->count < STRANGERS_MAX) {
        strangers->ids[strangers->count++] = peer_id;
    }
}

/* Whoever is told that it is no member ends for good, so this must be true (hazard M11). A leader
 * that was replaced may not know of somebody whom the next one has added. A round that confirms
 * this one, begun when the peer's link was there, and without a change under way, shows that there
 * was no next one before. */
void dispatch_prove_strangers(struct dispatch *dispatch)
{
    struct strangers *strangers = &dispatch->strangers;
    if (strangers->reading || strangers->count == 0) {
        return;
    }
    strangers->read = (struct replica_read){.cb = on_leads, .ctx = dispatch};
    list_init(&strangers->read.link);
    strangers->reading = replica_read_start(dispatch->replica, &strangers->read) == STATUS_OK;
    strangers->count = strangers->reading ? strangers->count : 0;
}

/* It may come back as somebody's new member. */
void dispatch_strangers_lost(struct dispatch *dispatch, uint64_t peer_id)
{
    struct strangers *strangers = &dispatch->strangers;
    for (uint32_t i = 0; i < strangers->count; i++) {
        if (strangers->ids[i] == peer_id) {
            strangers->ids[i] = strangers->ids[--strangers->count];
            return;
        }
    }
}

static void on_leads(struct replica_read *read, enum status status, struct read_point point)
{
    (void)point;
    struct dispatch *dispatch = read->ctx;
    struct strangers *strangers = &dispatch->strangers;
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(dispatch->replica, members);
    struct replica_view view;
    replica_view(dispatch->replica, &view);
    struct frame_role_told frame = {.term = view.term};
    for (uint32_t i = 0; i < strangers->count && status == STATUS_OK && !view.changing; i++) {
        if (dispatch_role_of(members, member_count, strangers->ids[i]) ==
            REPLICA_MEMBER_ROLE_NONE) {
            buf_clear(&dispatch->frame);
            frame_role_encode(&frame, &dispatch->frame);
            (void)dispatch_send_frame(dispatch, strangers->ids[i], FRAME_TYPE_ROLE, false);
        }
    }
    strangers->reading = false;
    strangers->count = 0;
}

bool dispatch_has_joined(const struct dispatch *dispatch)
{
    struct replica_view view;
    replica_view(dispatch->replica, &view);
    return dispatch->admitted || view.role != REPLICA_MEMBER_ROLE_NONE;
}

bool dispatch_is_spare(const struct dispatch *dispatch)
{
    struct replica_view view;
    replica_view(dispatch->replica, &view);
    return dispatch->spare_index == view.last_index + 1;
}

/* Of two leaders the one of the later term is right. After a start this node has heard of none, but
 * an entry in its log says that there was one. Its own term says that only while it has a leader:
 * it may have stood for election in vain. */
void dispatch_receive_role(struct dispatch *dispatch, struct slice payload)
{
    struct frame_role_told frame;
    struct replica_view view;
    replica_view(dispatch->replica, &view);
    if (frame_role_decode(payload, &frame) != STATUS_OK ||
        frame.term < dispatch->leadership.heard_term || frame.term < view.last_term ||
        (view.leader_id != 0 && view.term > frame.term)) {
        return;
    }
    if (frame.member) {
        dispatch->view_changed = dispatch->view_changed || !dispatch_is_spare(dispatch);
        dispatch->spare_index = view.last_index + 1;
    } else if (dispatch_has_joined(dispatch)) {
        dispatch->removed = true;
        dispatch_orders_removed(dispatch);
    }
}

enum replica_member_role dispatch_role_of(const struct replica_member *members, unsigned count,
                                          uint64_t id)
{
    for (unsigned i = 0; i < count; i++) {
        if (members[i].id == id) {
            return members[i].role;
        }
    }
    return REPLICA_MEMBER_ROLE_NONE;
}

static enum role role_from_replica(enum replica_member_role role)
{
    return role == REPLICA_MEMBER_ROLE_VOTER     ? ROLE_VOTER
           : role == REPLICA_MEMBER_ROLE_STANDBY ? ROLE_STANDBY
                                                 : ROLE_SPARE;
}

static enum replica_member_role role_to_replica(enum role role)
{
    return role == ROLE_VOTER     ? REPLICA_MEMBER_ROLE_VOTER
           : role == ROLE_STANDBY ? REPLICA_MEMBER_ROLE_STANDBY
                                  : REPLICA_MEMBER_ROLE_SPARE;
}
