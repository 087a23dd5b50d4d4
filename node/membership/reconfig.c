/* A struct dispatch_order is one request; each sending of it is an asking. */
#include "node/membership/reconfig.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/membership/autopilot.h"
#include "node/membership/health_monitor.h"
#include "node/membership/role_notice.h"

#define ORDERS_MAX 64u
#define ASK_NS     (100u * NS_PER_MS)

/* So long an answer is waited for. It is dropped where the leader's queue is full; what else may
 * keep it, a link that breaks or a leader that is none any more, is known at once. */
#define ANSWER_NS (2000u * NS_PER_MS)

#define TEXT_JOINS "this node was still joining: repeat the command when it is a member"
#define TEXT_UNHEARD                                                                               \
    "a leader did not answer and may have started the change, and the retry was refused; check "   \
    "`tenure members`"

struct reconfig {
    struct reconfig_deps deps;
    struct list orders; /* given here */
    uint32_t order_count;
    uint64_t order_ticket;
    bool left; /* this node, by its own wish */
};

static void order_turn(struct reconfig *reconfig, struct dispatch_order *order);
static void end_judged(struct reconfig *reconfig, struct dispatch_order *order);
static void ask(struct reconfig *reconfig, struct dispatch_order *order);
static bool is_final(const struct dispatch_order *order);
static bool may_have_begun(const struct dispatch_order *order);
static void finish(struct reconfig *reconfig, struct dispatch_order *order, enum status status);
static void judge(struct reconfig *reconfig, const struct order *order,
                  struct order_verdict *out_verdict);
static void await_majority(const struct reconfig *reconfig, const struct order *order,
                           struct order_verdict *verdict);
static void take_step(struct reconfig *reconfig, const struct order *order,
                      struct order_verdict *verdict);
static void on_step_done(void *ctx, enum status status);

struct reconfig *reconfig_create(const struct reconfig_deps *deps)
{
    struct reconfig *reconfig = xcalloc(1, sizeof *reconfig);
    reconfig->deps = *deps;
    list_init(&reconfig->orders);
    return reconfig;
}

void reconfig_destroy(struct reconfig *reconfig)
{
    CHECK(list_empty(&reconfig->orders) == (reconfig->order_count == 0));
    free(reconfig);
}

/* --- where it is given */

enum status reconfig_submit(struct reconfig *reconfig, struct dispatch_order *order)
{
    view_sync(reconfig->deps.view);
    if (view_replica(reconfig->deps.view)->state != REPLICA_STATE_RUNNING) {
        return view_replica(reconfig->deps.view)->state == REPLICA_STATE_EMPTY
                   ? STATUS_UNINITIALISED
                   : STATUS_CLOSING;
    }
    if (reconfig->order_count >= ORDERS_MAX) {
        return STATUS_OVERLOADED;
    }
    if (order->order.kind == ORDER_KIND_LEAVE) {
        order->order.id = view_replica(reconfig->deps.view)->node_id;
    }
    order->ticket = ++reconfig->order_ticket;
    order->ask_at_ns = view_now_ns(reconfig->deps.view);
    order->unheard = 0;
    order->answered = false;
    order->verdict = (struct order_verdict){.status = STATUS_NO_LEADER};
    list_init(&order->link);
    list_append(&reconfig->orders, &order->link);
    reconfig->order_count++;
    return STATUS_OK;
}

void reconfig_abort(struct reconfig *reconfig)
{
    struct list *link;
    while ((link = list_first(&reconfig->orders)) != NULL) {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        finish(reconfig, order, may_have_begun(order) ? STATUS_UNKNOWN : STATUS_CLOSING);
    }
}

void reconfig_turn(struct reconfig *reconfig)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->orders)
    {
        order_turn(reconfig, CONTAINER_OF(link, struct dispatch_order, link));
    }
}

uint64_t reconfig_next_timer_ns(const struct reconfig *reconfig)
{
    uint64_t next_ns = UINT64_MAX;
    for (const struct list *link = reconfig->orders.next; link != &reconfig->orders;
         link = link->next) {
        const struct dispatch_order *order = CONTAINER_OF_CONST(link, struct dispatch_order, link);
        next_ns = min_u64(next_ns, min_u64(order->ask_at_ns, order->deadline_ns));
    }
    return next_ns;
}

/* Where an answer was late, a second asking is on its way before the first is known to have been
 * accepted. It is judged as if nothing had begun, and may be refused for what has changed since. So
 * what is asked from then on has a ticket of its own. */
void reconfig_receive_reply(struct reconfig *reconfig, struct slice payload)
{
    struct frame_order_reply frame;
    if (frame_order_reply_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->orders)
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
                order->ticket = ++reconfig->order_ticket;
            }
        }
    }
}

void reconfig_retry_now(struct reconfig *reconfig)
{
    for (struct list *link = reconfig->orders.next; link != &reconfig->orders; link = link->next) {
        struct dispatch_order *order = CONTAINER_OF(link, struct dispatch_order, link);
        order->ask_at_ns = min_u64(order->ask_at_ns, view_now_ns(reconfig->deps.view));
    }
}

void reconfig_on_removed(struct reconfig *reconfig)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->orders)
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

bool reconfig_has_left(const struct reconfig *reconfig)
{
    return reconfig->left;
}

static void order_turn(struct reconfig *reconfig, struct dispatch_order *order)
{
    if (!order->answered && view_now_ns(reconfig->deps.view) >= order->ask_at_ns) {
        ask(reconfig, order);
    }
    if (order->answered) {
        order->answered = false;
        if (is_final(order)) {
            end_judged(reconfig, order);
            return;
        }
        order->order.begun = order->order.begun || order->verdict.status == STATUS_OK;
        order->ask_at_ns = min_u64(order->ask_at_ns, view_now_ns(reconfig->deps.view) + ASK_NS);
    }
    if (view_now_ns(reconfig->deps.view) >= order->deadline_ns) {
        finish(reconfig, order, may_have_begun(order) ? STATUS_UNKNOWN : order->verdict.status);
    }
}

/* Another asking may have been accepted, and be carried out, though this one is refused. Not so of
 * a transfer: who is asked still leads, or leads now, and that is what became of it. */
static void end_judged(struct reconfig *reconfig, struct dispatch_order *order)
{
    bool refused = order->verdict.status != STATUS_OK;
    if (refused && !order->order.begun && may_have_begun(order) &&
        order->order.kind != ORDER_KIND_TRANSFER) {
        order->verdict = (struct order_verdict){.status = STATUS_UNKNOWN, .text = TEXT_UNHEARD};
    }
    finish(reconfig, order, order->verdict.status);
}

/* A newcomer joins before it leaves. It may be no member when the leader is asked, and one when the
 * answer comes: its admission is under way, and would outlast it. */
static void ask(struct reconfig *reconfig, struct dispatch_order *order)
{
    order->ask_at_ns = view_now_ns(reconfig->deps.view) + ASK_NS;
    if (order->order.kind == ORDER_KIND_LEAVE && !role_notice_has_joined(reconfig->deps.notice)) {
        order->verdict = (struct order_verdict){.status = STATUS_HINDERED, .text = TEXT_JOINS};
        return;
    }
    if (order->order.kind != ORDER_KIND_TRANSFER && !may_have_begun(order)) {
        order->order.term = 0;
    }
    const struct route *route = view_route(reconfig->deps.view);
    if (route->kind == ROUTE_KIND_SELF) {
        judge(reconfig, &order->order, &order->verdict);
        order->answered = true;
    } else if (route->kind == ROUTE_KIND_PEER) {
        struct frame_order frame = {.ticket = order->ticket, .order = order->order};
        frame_order_encode(&frame, outbox_frame(reconfig->deps.outbox));
        bool sent = outbox_send(reconfig->deps.outbox, route->peer_id, FRAME_TYPE_ORDER, false);
        order->unheard += sent ? 1 : 0;
        /* Of two askings one may be refused and the other accepted. What has begun is not refused
         * any more, and has to be asked for often: autopilot_demote(). */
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

static void finish(struct reconfig *reconfig, struct dispatch_order *order, enum status status)
{
    CHECK(reconfig->order_count > 0);
    list_remove(&order->link);
    reconfig->order_count--;
    if (order->order.kind == ORDER_KIND_LEAVE && !order->order.dry_run && status == STATUS_OK) {
        reconfig->left = true;
    }
    order->on_done(order, status, order->verdict.text);
}

/* --- where it is judged */

void reconfig_receive_request(struct reconfig *reconfig, uint64_t peer_id, struct slice payload)
{
    struct frame_order frame;
    if (frame_order_decode(payload, &frame) != STATUS_OK ||
        (frame.order.kind == ORDER_KIND_LEAVE && frame.order.id != peer_id)) {
        return;
    }
    struct order_verdict verdict = {.status = STATUS_DENIED};
    if (frame.order.kind == ORDER_KIND_LEAVE || !node_id_is_ephemeral(peer_id)) {
        judge(reconfig, &frame.order, &verdict);
    }
    struct frame_order_reply reply = {
        .ticket = frame.ticket,
        .status = verdict.status,
        .state = verdict.state,
        .text = slice_text(verdict.text),
    };
    frame_order_reply_encode(&reply, outbox_frame(reconfig->deps.outbox));
    (void)outbox_send(reconfig->deps.outbox, peer_id, FRAME_TYPE_ORDER_REPLY, false);
}

uint64_t reconfig_eviction_candidate(struct reconfig *reconfig, uint64_t newcomer_id)
{
    if (!view_replica(reconfig->deps.view)->serving) {
        return 0;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    autopilot_members(reconfig->deps.autopilot, members, &view);
    return order_room(&view, newcomer_id);
}

static void judge(struct reconfig *reconfig, const struct order *order,
                  struct order_verdict *out_verdict)
{
    view_sync(reconfig->deps.view);
    if (!view_replica(reconfig->deps.view)->serving ||
        view_replica(reconfig->deps.view)->transferring) {
        *out_verdict = (struct order_verdict){.status = STATUS_NOT_LEADER};
        return;
    }
    struct roles_member members[MEMBERS_SEATS_MAX];
    struct roles_view view;
    autopilot_members(reconfig->deps.autopilot, members, &view);
    order_judge(order, &view, view_replica(reconfig->deps.view)->term, out_verdict);
    if (out_verdict->status == STATUS_OK && out_verdict->state == ORDER_STATE_DONE &&
        order->kind != ORDER_KIND_TRANSFER) {
        await_majority(reconfig, order, out_verdict);
    }
    if (out_verdict->status == STATUS_OK) {
        take_step(reconfig, order, out_verdict);
    }
}

/* Members are shown with the change that is under way, and the next leader may never hear of it. */
static void await_majority(const struct reconfig *reconfig, const struct order *order,
                           struct order_verdict *verdict)
{
    struct replica_view replica;
    replica_view(reconfig->deps.replica, &replica);
    if (replica.changing) {
        verdict->state = ORDER_STATE_UNDER_WAY;
        (void)snprintf(verdict->text, sizeof verdict->text,
                       "the change of %016" PRIx64 " waits for a majority", order->id);
    }
}

/* What the replica refuses now is asked again, like everything that is under way; a transfer that
 * it refuses has not begun, since it is tried once. */
static void take_step(struct reconfig *reconfig, const struct order *order,
                      struct order_verdict *verdict)
{
    switch (verdict->step) {
    case ORDER_STEP_NONE:
        return;
    case ORDER_STEP_TRANSFER: {
        bool once = order->kind == ORDER_KIND_TRANSFER;
        uint64_t id = once && order->id != 0
                          ? order->id
                          : health_monitor_transfer_target(reconfig->deps.monitor);
        if (view_transfer_leadership(reconfig->deps.view, id) != STATUS_OK && once) {
            *verdict = (struct order_verdict){.status = STATUS_NOT_LEADER};
        }
        view_invalidate(reconfig->deps.view);
        return;
    }
    case ORDER_STEP_RELIEVE:
        autopilot_demote(reconfig->deps.autopilot, order->id);
        return;
    case ORDER_STEP_TAKE_OUT:
        (void)!replica_assign(reconfig->deps.replica, order->id, ROLE_NONE, on_step_done, reconfig);
        return;
    case ORDER_STEP_TELL:
        role_notice_send_removed(reconfig->deps.notice, order->id);
        return;
    }
}

static void on_step_done(void *ctx, enum status status)
{
    struct reconfig *reconfig = ctx;
    (void)status;
    view_invalidate(reconfig->deps.view);
}
