/* Orders about members (reconfig_plan.h), at both ends. Where one is given, whoever leads is asked
 * again and again until it is done; that may be this node itself. The leader judges each asking by
 * the members as they are, and takes one step. */
#include "node/dispatch/dispatch_internal.h"

#include <inttypes.h>
#include <stdio.h>

#define ORDERS_MAX 64u
#define ASK_NS     (100u * NS_PER_MS)

/* So long an answer is waited for. It is dropped where the leader's queue is full; what else may
 * keep it, a link that breaks or a leader that is none any more, is known at once. */
#define ANSWER_NS (2000u * NS_PER_MS)

/* A member keeps its vote unless the leader is asked again within this. */
#define RELIEF_NS (1000u * NS_PER_MS)

#define TEXT_JOINS "this node was still joining: tell it again when it is a member"
#define TEXT_UNHEARD                                                                               \
    "a leader that was asked has not answered and may have begun; asked again, it was refused"

static void order_turn(struct dispatch *dispatch, struct dispatch_order *order);
static void end_judged(struct dispatch *dispatch, struct dispatch_order *order);
static void ask(struct dispatch *dispatch, struct dispatch_order *order);
static bool is_final(const struct dispatch_order *order);
static bool may_have_begun(const struct dispatch_order *order);
static void finish(struct dispatch *dispatch, struct dispatch_order *order, enum status status);
static void judge(struct dispatch *dispatch, const struct order *order,
                  struct order_verdict *out_verdict);
static void await_majority(const struct dispatch *dispatch, const struct order *order,
                           struct order_verdict *verdict);
static void take_step(struct dispatch *dispatch, const struct order *order,
                      struct order_verdict *verdict);
static void relieve(struct dispatch *dispatch, uint64_t id);
static void on_step_done(void *ctx, enum status status);

/* --- where it is given */

enum status dispatch_order(struct dispatch *dispatch, struct dispatch_order *order)
{
    if (dispatch->view_changed) {
        dispatch_see_view(dispatch);
    }
    if (dispatch->view.state != REPLICA_STATE_RUNNING) {
        return dispatch->view.state == REPLICA_STATE_EMPTY ? STATUS_UNINITIALISED : STATUS_CLOSING;
    }
    if (dispatch->order_count >= ORDERS_MAX) {
        return STATUS_OVERLOADED;
    }
    if (order->order.kind == ORDER_KIND_LEAVE) {
        order->order.id = dispatch->view.node_id;
    }
    order->ticket = ++dispatch->order_ticket;
    order->ask_at_ns = dispatch->now_ns;
    order->unheard = 0;
    order->answered = false;
    order->verdict = (struct order_verdict){.status = STATUS_NO_LEADER};
    list_init(&order->link);
    list_append(&dispatch->orders, &order->link);
    dispatch->order_count++;
    return STATUS_OK;
}

void dispatch_end_orders(struct dispatch *dispatch)
{
    struct list *link;
    while ((link = list_first(&dispatch->orders)) != NULL) {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        finish(dispatch, order, may_have_begun(order) ? STATUS_UNKNOWN : STATUS_CLOSING);
    }
}

void dispatch_orders_turn(struct dispatch *dispatch)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &dispatch->orders)
    {
        order_turn(dispatch, CONTAINER_OF(link, struct dispatch_order, link));
    }
}

uint64_t dispatch_orders_timer_ns(const struct dispatch *dispatch)
{
    uint64_t next_ns = UINT64_MAX;
    for (const struct list *link = dispatch->orders.next; link != &dispatch->orders;
         link = link->next) {
        const struct dispatch_order *order = CONTAINER_OF_CONST(link, struct dispatch_order, link);
        next_ns = min_u64(next_ns, min_u64(order->ask_at_ns, order->deadline_ns));
    }
    return next_ns;
}

/* Where an answer was late, a second asking is on its way before the first is known to have been
 * accepted. It is judged as if nothing had begun, and may be refused for what has changed since. So
 * what is asked from then on has a ticket of its own. */
void dispatch_receive_order_reply(struct dispatch *dispatch, struct slice payload)
{
    struct frame_order_reply frame;
    if (frame_order_reply_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &dispatch->orders)
    {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        bool ended = order->answered && is_final(order); /* by ROLE, in this same turn */
        if (order->ticket == frame.ticket && !ended) {
            order->answered = true;
            order->unheard -= order->unheard > 0 ? 1 : 0;
            order->verdict = (struct order_verdict){.status = frame.status, .state = frame.state};
            memcpy(order->verdict.text, frame.text.base, frame.text.len);
            if (frame.status == STATUS_OK && !order->order.begun) {
                order->order.begun = true;
                order->ticket = ++dispatch->order_ticket;
            }
        }
    }
}

void dispatch_orders_hasten(struct dispatch *dispatch)
{
    for (struct list *link = dispatch->orders.next; link != &dispatch->orders; link = link->next) {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        order->ask_at_ns = min_u64(order->ask_at_ns, dispatch->now_ns);
    }
}

void dispatch_orders_removed(struct dispatch *dispatch)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &dispatch->orders)
    {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        if (order->order.kind == ORDER_KIND_LEAVE && !order->order.dry_run) {
            order->answered = true;
            order->verdict = (struct order_verdict){.state = ORDER_STATE_DONE};
            (void)snprintf(order->verdict.text, sizeof order->verdict.text,
                           "%016" PRIx64 " has left the cluster", order->order.id);
        }
    }
}

static void order_turn(struct dispatch *dispatch, struct dispatch_order *order)
{
    if (!order->answered && dispatch->now_ns >= order->ask_at_ns) {
        ask(dispatch, order);
    }
    if (order->answered) {
        order->answered = false;
        if (is_final(order)) {
            end_judged(dispatch, order);
            return;
        }
        order->order.begun = order->order.begun || order->verdict.status == STATUS_OK;
        order->ask_at_ns = min_u64(order->ask_at_ns, dispatch->now_ns + ASK_NS);
    }
    if (dispatch->now_ns >= order->deadline_ns) {
        finish(dispatch, order, may_have_begun(order) ? STATUS_UNKNOWN : order->verdict.status);
    }
}

/* Another asking may have been accepted, and be carried out, though this one is refused. Not so of
 * a transfer: who is asked still leads, or leads now, and that is what became of it. */
static void end_judged(struct dispatch *dispatch, struct dispatch_order *order)
{
    bool refused = order->verdict.status != STATUS_OK;
    if (refused && !order->order.begun && may_have_begun(order) &&
        order->order.kind != ORDER_KIND_TRANSFER) {
        order->verdict = (struct order_verdict){.status = STATUS_UNKNOWN, .text = TEXT_UNHEARD};
    }
    finish(dispatch, order, order->verdict.status);
}

/* A newcomer joins before it leaves. It may be no member when the leader is asked, and one when the
 * answer comes: its admission is under way, and would outlast it. */
static void ask(struct dispatch *dispatch, struct dispatch_order *order)
{
    order->ask_at_ns = dispatch->now_ns + ASK_NS;
    if (order->order.kind == ORDER_KIND_LEAVE && !dispatch_has_joined(dispatch)) {
        order->verdict = (struct order_verdict){.status = STATUS_HINDERED, .text = TEXT_JOINS};
        return;
    }
    if (order->order.kind != ORDER_KIND_TRANSFER && !may_have_begun(order)) {
        order->order.term = 0;
    }
    const struct route *route = &dispatch->route;
    if (route->kind == ROUTE_KIND_SELF) {
        judge(dispatch, &order->order, &order->verdict);
        order->answered = true;
    } else if (route->kind == ROUTE_KIND_PEER) {
        struct frame_order frame = {.ticket = order->ticket, .order = order->order};
        buf_clear(&dispatch->frame);
        frame_order_encode(&frame, &dispatch->frame);
        bool sent = dispatch_send_frame(dispatch, route->peer_id, FRAME_TYPE_ORDER, false);
        order->unheard += sent ? 1 : 0;
        /* Of two askings one may be refused and the other accepted. What has begun is not refused
         * any more, and has to be asked for often: RELIEF_NS. */
        order->ask_at_ns += sent && !order->order.begun ? ANSWER_NS - ASK_NS : 0;
    }
    if (route->kind != ROUTE_KIND_NONE && order->order.term == 0) {
        order->order.term = route->term;
    }
}

/* Who does not lead is no judge; and what has begun is not given up for what may be a moment. */
static bool is_final(const struct dispatch_order *order)
{
    const struct order_verdict *verdict = &order->verdict;
    if (verdict->status == STATUS_OK) {
        return verdict->state != ORDER_STATE_UNDER_WAY;
    }
    return verdict->status == STATUS_INVALID ||
           (verdict->status == STATUS_HINDERED &&
            (!order->order.begun || order->order.kind == ORDER_KIND_TRANSFER));
}

/* A leader acts on what it is asked before it answers, and its answer may be lost. */
static bool may_have_begun(const struct dispatch_order *order)
{
    return !order->order.dry_run && (order->order.begun || order->unheard > 0);
}

static void finish(struct dispatch *dispatch, struct dispatch_order *order, enum status status)
{
    list_remove(&order->link);
    dispatch->order_count--;
    if (order->order.kind == ORDER_KIND_LEAVE && !order->order.dry_run && status == STATUS_OK) {
        dispatch->left = true;
    }
    order->on_done(order, status, order->verdict.text);
}

/* --- where it is judged */

void dispatch_receive_order(struct dispatch *dispatch, uint64_t peer_id, struct slice payload)
{
    struct frame_order frame;
    if (frame_order_decode(payload, &frame) != STATUS_OK ||
        (frame.order.kind == ORDER_KIND_LEAVE && frame.order.id != peer_id)) {
        return;
    }
    struct order_verdict verdict;
    judge(dispatch, &frame.order, &verdict);
    struct frame_order_reply reply = {
        .ticket = frame.ticket,
        .status = verdict.status,
        .state = verdict.state,
        .text = slice_text(verdict.text),
    };
    buf_clear(&dispatch->frame);
    frame_order_reply_encode(&reply, &dispatch->frame);
    (void)dispatch_send_frame(dispatch, peer_id, FRAME_TYPE_ORDER_REPLY, false);
}

uint64_t dispatch_who_makes_room(struct dispatch *dispatch)
{
    if (!dispatch->view.serving) {
        return 0;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    dispatch_see_members(dispatch, members, &view);
    return order_room(&view);
}

bool dispatch_relieved(const struct dispatch *dispatch, uint64_t id)
{
    for (unsigned i = 0; i < REPLICA_MEMBERS_MAX; i++) {
        if (dispatch->reliefs[i].id == id && dispatch->reliefs[i].until_ns > dispatch->now_ns) {
            return true;
        }
    }
    return false;
}

static void judge(struct dispatch *dispatch, const struct order *order,
                  struct order_verdict *out_verdict)
{
    if (dispatch->view_changed) {
        dispatch_see_view(dispatch);
    }
    if (!dispatch->view.serving || dispatch->view.transferring) {
        *out_verdict = (struct order_verdict){.status = STATUS_NOT_LEADER};
        return;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    dispatch_see_members(dispatch, members, &view);
    order_judge(order, &view, dispatch->view.term, out_verdict);
    if (out_verdict->status == STATUS_OK && out_verdict->state == ORDER_STATE_DONE &&
        order->kind != ORDER_KIND_TRANSFER) {
        await_majority(dispatch, order, out_verdict);
    }
    if (out_verdict->status == STATUS_OK) {
        take_step(dispatch, order, out_verdict);
    }
}

/* Members are shown with the change that is under way, and the next leader may never hear of it. */
static void await_majority(const struct dispatch *dispatch, const struct order *order,
                           struct order_verdict *verdict)
{
    struct replica_view replica;
    replica_view(dispatch->replica, &replica);
    if (replica.changing) {
        verdict->state = ORDER_STATE_UNDER_WAY;
        (void)snprintf(verdict->text, sizeof verdict->text,
                       "the change of %016" PRIx64 " waits for a majority", order->id);
    }
}

/* What the replica refuses now is asked again, like everything that is under way; a transfer that
 * it refuses has not begun, since it is tried once. */
static void take_step(struct dispatch *dispatch, const struct order *order,
                      struct order_verdict *verdict)
{
    switch (verdict->step) {
    case ORDER_STEP_NONE:
        return;
    case ORDER_STEP_TRANSFER: {
        bool once = order->kind == ORDER_KIND_TRANSFER;
        uint64_t id = once && order->id != 0 ? order->id : dispatch_transfer_target(dispatch);
        if (replica_transfer(dispatch->replica, id, on_step_done, dispatch) != STATUS_OK && once) {
            *verdict = (struct order_verdict){.status = STATUS_NOT_LEADER};
        }
        dispatch->view_changed = true;
        return;
    }
    case ORDER_STEP_RELIEVE:
        relieve(dispatch, order->id);
        return;
    case ORDER_STEP_TAKE_OUT:
        (void)!replica_assign(dispatch->replica, order->id, REPLICA_MEMBER_ROLE_NONE, on_step_done,
                              dispatch);
        return;
    case ORDER_STEP_TELL:
        dispatch_tell_role(dispatch, order->id, false);
        dispatch_prove_strangers(dispatch);
        return;
    }
}

/* In its own place, or in the first that is free or over: there is one for each member. */
static void relieve(struct dispatch *dispatch, uint64_t id)
{
    struct relief *found = &dispatch->reliefs[0];
    for (unsigned i = 0; i < REPLICA_MEMBERS_MAX && found->id != id; i++) {
        struct relief *relief = &dispatch->reliefs[i];
        if (relief->id == id || found->until_ns > dispatch->now_ns) {
            found = relief;
        }
    }
    *found = (struct relief){.id = id, .until_ns = dispatch->now_ns + RELIEF_NS};
    dispatch->look_at_ns = 0;
}

static void on_step_done(void *ctx, enum status status)
{
    struct dispatch *dispatch = ctx;
    (void)status;
    dispatch->view_changed = true;
}
