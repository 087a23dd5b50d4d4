/* Sends reconfiguration requests to the leader, and handles them on the leader. A struct
 * reconfig_call is one request, which may take several attempts. */
#include "node/membership/reconfig.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/membership/autopilot.h"
#include "node/membership/health_monitor.h"
#include "node/membership/role_notice.h"

#define RECONFIGS_MAX 64u
#define ASK_NS        (100u * NS_PER_MS)

/* How long to wait for the leader's reply before resending a reconfiguration request that it has
 * not accepted yet. A reply is lost unnoticed only if the leader's queue is full; a broken link or
 * a change of leader causes a resend at once. */
#define ANSWER_NS (2000u * NS_PER_MS)

/* The ticket of a STOP that only informs its receiver, and gets no reply. */
#define TICKET_NOTICE 0u

#define TEXT_JOINS "this node was still joining: repeat the command when it is a member"
#define TEXT_UNANSWERED                                                                            \
    "a leader did not answer and may have started the change, and the retry was refused; check "   \
    "`tenure members`"

struct reconfig {
    struct reconfig_deps deps;
    struct list calls; /* the pending requests that were submitted on this node */
    uint32_t call_count;
    uint64_t last_ticket;
    bool left; /* this node has left the cluster at its own request */
    bool is_stopping;
    uint32_t peers_told; /* the number of peers when the stop was last announced */
};

static void advance_call(struct reconfig *reconfig, struct reconfig_call *call);
static void end_with_verdict(struct reconfig *reconfig, struct reconfig_call *call);
static void ask(struct reconfig *reconfig, struct reconfig_call *call);
static bool is_final(const struct reconfig_call *call);
static bool may_have_begun(const struct reconfig_call *call);
static void finish(struct reconfig *reconfig, struct reconfig_call *call, enum status status);
static void validate_request(struct reconfig *reconfig, const struct reconfig_request *request,
                             struct reconfig_verdict *out_verdict);
static void await_majority(const struct reconfig *reconfig, const struct reconfig_request *request,
                           struct reconfig_verdict *verdict);
static void take_step(struct reconfig *reconfig, const struct reconfig_request *request,
                      struct reconfig_verdict *verdict);
static void on_step_done(void *ctx, enum status status);

struct reconfig *reconfig_create(const struct reconfig_deps *deps)
{
    struct reconfig *reconfig = xcalloc(1, sizeof *reconfig);
    reconfig->deps = *deps;
    list_init(&reconfig->calls);
    return reconfig;
}

void reconfig_destroy(struct reconfig *reconfig)
{
    CHECK(list_empty(&reconfig->calls) == (reconfig->call_count == 0));
    free(reconfig);
}

/* Returns true if only the member concerned may make the request. */
static bool is_about_sender(const struct reconfig_request *request)
{
    return request->kind == RECONFIG_KIND_LEAVE || request->kind == RECONFIG_KIND_STOP;
}

/* --- the node that takes the request */

/* Tells every peer that this node is stopping. Any of them may become the leader before this node
 * has gone, and must not give it a vote then. */
static void announce_stop(struct reconfig *reconfig)
{
    struct outbox *outbox = reconfig->deps.outbox;
    struct frame_reconfig frame = {
        .ticket = TICKET_NOTICE,
        .request = {.kind = RECONFIG_KIND_STOP, .id = view_replica(reconfig->deps.view)->node_id},
    };
    reconfig->peers_told = outbox_peer_count(outbox);
    for (uint32_t i = 0; i < reconfig->peers_told; i++) {
        frame_reconfig_encode(&frame, outbox_frame(outbox));
        (void)outbox_send(outbox, outbox_peer(outbox, i), FRAME_TYPE_RECONFIG, false);
    }
}

enum status reconfig_submit(struct reconfig *reconfig, struct reconfig_call *call)
{
    view_sync(reconfig->deps.view);
    if (view_replica(reconfig->deps.view)->state != REPLICA_STATE_RUNNING) {
        return view_replica(reconfig->deps.view)->state == REPLICA_STATE_EMPTY
                   ? STATUS_UNINITIALISED
                   : STATUS_CLOSING;
    }
    if (reconfig->call_count >= RECONFIGS_MAX) {
        return STATUS_OVERLOADED;
    }
    if (is_about_sender(&call->request)) {
        call->request.id = view_replica(reconfig->deps.view)->node_id;
    }
    reconfig->is_stopping |= call->request.kind == RECONFIG_KIND_STOP;
    call->ticket = ++reconfig->last_ticket;
    call->ask_at_ns = view_now_ns(reconfig->deps.view);
    call->unanswered = 0;
    call->answered = false;
    call->verdict = (struct reconfig_verdict){.status = STATUS_NO_LEADER};
    list_init(&call->link);
    list_append(&reconfig->calls, &call->link);
    reconfig->call_count++;
    return STATUS_OK;
}

void reconfig_abort(struct reconfig *reconfig)
{
    struct list *link;
    while ((link = list_first(&reconfig->calls)) != nullptr) {
        struct reconfig_call *call = CONTAINER_OF(link, struct reconfig_call, link);
        finish(reconfig, call, may_have_begun(call) ? STATUS_UNKNOWN : STATUS_CLOSING);
    }
}

void reconfig_turn(struct reconfig *reconfig)
{
    if (reconfig->is_stopping && reconfig->peers_told != outbox_peer_count(reconfig->deps.outbox)) {
        announce_stop(reconfig);
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->calls)
    {
        advance_call(reconfig, CONTAINER_OF(link, struct reconfig_call, link));
    }
}

uint64_t reconfig_next_timer_ns(const struct reconfig *reconfig)
{
    uint64_t next_ns = UINT64_MAX;
    for (const struct list *link = reconfig->calls.next; link != &reconfig->calls;
         link = link->next) {
        const struct reconfig_call *call = CONTAINER_OF_CONST(link, struct reconfig_call, link);
        next_ns = min_u64(next_ns, min_u64(call->ask_at_ns, call->deadline_ns));
    }
    return next_ns;
}

/* Handles the leader's reply to a reconfiguration request. If a reply is late, a second attempt may
 * be sent before the first is known to be accepted. The leader validates that attempt as if nothing
 * had begun, and may refuse it because of what has changed since. So once an attempt is accepted
 * the call gets a new ticket, and replies to older attempts are ignored. */
void reconfig_receive_reply(struct reconfig *reconfig, struct slice payload)
{
    struct frame_reconfig_reply frame;
    if (frame_reconfig_reply_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->calls)
    {
        struct reconfig_call *call = CONTAINER_OF(link, struct reconfig_call, link);
        bool ended = call->answered && is_final(call); /* by a ROLE frame in this turn */
        if (call->ticket == frame.ticket && !ended) {
            call->answered = true;
            call->unanswered -= call->unanswered > 0 ? 1 : 0;
            call->verdict = (struct reconfig_verdict){.status = frame.status, .state = frame.state};
            memcpy(call->verdict.text, frame.text.base, frame.text.len);
            if (frame.status == STATUS_OK && !call->request.begun) {
                call->request.begun = true;
                call->ticket = ++reconfig->last_ticket;
            }
        }
    }
}

void reconfig_retry_now(struct reconfig *reconfig)
{
    for (struct list *link = reconfig->calls.next; link != &reconfig->calls; link = link->next) {
        struct reconfig_call *call = CONTAINER_OF(link, struct reconfig_call, link);
        call->ask_at_ns = min_u64(call->ask_at_ns, view_now_ns(reconfig->deps.view));
    }
}

void reconfig_on_removed(struct reconfig *reconfig)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reconfig->calls)
    {
        struct reconfig_call *call = CONTAINER_OF(link, struct reconfig_call, link);
        if (call->request.kind == RECONFIG_KIND_LEAVE && !call->request.dry_run) {
            call->answered = true;
            call->verdict = (struct reconfig_verdict){.state = RECONFIG_STATE_DONE};
            (void)snprintf(call->verdict.text, sizeof call->verdict.text,
                           "%016" PRIx64 " has left the cluster", call->request.id);
        }
    }
}

bool reconfig_has_left(const struct reconfig *reconfig)
{
    return reconfig->left;
}

static void advance_call(struct reconfig *reconfig, struct reconfig_call *call)
{
    if (!call->answered && view_now_ns(reconfig->deps.view) >= call->ask_at_ns) {
        ask(reconfig, call);
    }
    if (call->answered) {
        call->answered = false;
        if (is_final(call)) {
            end_with_verdict(reconfig, call);
            return;
        }
        call->request.begun = call->request.begun || call->verdict.status == STATUS_OK;
        call->ask_at_ns = min_u64(call->ask_at_ns, view_now_ns(reconfig->deps.view) + ASK_NS);
    }
    if (view_now_ns(reconfig->deps.view) >= call->deadline_ns) {
        finish(reconfig, call, may_have_begun(call) ? STATUS_UNKNOWN : call->verdict.status);
    }
}

/* Completes a reconfiguration call with the leader's final answer. A refusal becomes UNKNOWN if an
 * earlier, unanswered attempt may have been accepted. That does not apply to a leadership transfer:
 * the node that answers leads, which shows how the transfer ended. */
static void end_with_verdict(struct reconfig *reconfig, struct reconfig_call *call)
{
    bool refused = call->verdict.status != STATUS_OK;
    if (refused && !call->request.begun && may_have_begun(call) &&
        call->request.kind != RECONFIG_KIND_TRANSFER) {
        call->verdict =
            (struct reconfig_verdict){.status = STATUS_UNKNOWN, .text = TEXT_UNANSWERED};
    }
    finish(reconfig, call, call->verdict.status);
}

/* Makes one attempt at a reconfiguration request: validates it here if this node leads, or sends it
 * to the leader. A node that is still joining does not ask to leave yet. The leader might answer
 * that it is no member while its admission is under way, and the membership would then outlive the
 * node. */
static void ask(struct reconfig *reconfig, struct reconfig_call *call)
{
    call->ask_at_ns = view_now_ns(reconfig->deps.view) + ASK_NS;
    if (call->request.kind == RECONFIG_KIND_LEAVE &&
        !role_notice_has_joined(reconfig->deps.notice)) {
        call->verdict = (struct reconfig_verdict){.status = STATUS_HINDERED, .text = TEXT_JOINS};
        return;
    }
    if (call->request.kind != RECONFIG_KIND_TRANSFER && !may_have_begun(call)) {
        call->request.term = 0;
    }
    const struct route *route = view_route(reconfig->deps.view);
    if (route->kind == ROUTE_KIND_SELF) {
        validate_request(reconfig, &call->request, &call->verdict);
        call->answered = true;
    } else if (route->kind == ROUTE_KIND_PEER) {
        struct frame_reconfig frame = {.ticket = call->ticket, .request = call->request};
        frame_reconfig_encode(&frame, outbox_frame(reconfig->deps.outbox));
        bool sent = outbox_send(reconfig->deps.outbox, route->peer_id, FRAME_TYPE_RECONFIG, false);
        call->unanswered += sent ? 1 : 0;
        /* Resend slowly until the request has begun, since of two attempts one may be refused and
         * the other accepted. A begun request is no longer refused, and has to be repeated often:
         * see autopilot_demote(). */
        call->ask_at_ns += sent && !call->request.begun ? ANSWER_NS - ASK_NS : 0;
    }
    if (route->kind != ROUTE_KIND_NONE && call->request.term == 0) {
        call->request.term = route->term;
    }
}

/* Returns true if the latest answer ends the reconfiguration call. A refusal by a node that does
 * not lead is not final. Nor is HINDERED (not possible now) once a change of members has begun,
 * since the obstacle may be brief. */
static bool is_final(const struct reconfig_call *call)
{
    const struct reconfig_verdict *verdict = &call->verdict;
    if (verdict->status == STATUS_OK) {
        return verdict->state != RECONFIG_STATE_UNDER_WAY;
    }
    return verdict->status == STATUS_INVALID ||
           (verdict->status == STATUS_HINDERED &&
            (!call->request.begun || call->request.kind == RECONFIG_KIND_TRANSFER));
}

/* Returns true if a leader may have started the change: it accepted an attempt, or an attempt is
 * unanswered. A leader acts before it replies, and its reply can be lost. */
static bool may_have_begun(const struct reconfig_call *call)
{
    return !call->request.dry_run && (call->request.begun || call->unanswered > 0);
}

static void finish(struct reconfig *reconfig, struct reconfig_call *call, enum status status)
{
    CHECK(reconfig->call_count > 0);
    list_remove(&call->link);
    reconfig->call_count--;
    if (call->request.kind == RECONFIG_KIND_LEAVE && !call->request.dry_run &&
        status == STATUS_OK) {
        reconfig->left = true;
    }
    call->on_done(call, status, call->verdict.text);
}

/* --- the leader */

bool reconfig_receive_request(struct reconfig *reconfig, uint64_t peer_id, struct slice payload)
{
    struct frame_reconfig frame;
    if (frame_reconfig_decode(payload, &frame) != STATUS_OK ||
        (is_about_sender(&frame.request) && frame.request.id != peer_id)) {
        return false;
    }
    if (frame.request.kind == RECONFIG_KIND_STOP && frame.ticket == TICKET_NOTICE) {
        autopilot_expect_stop(reconfig->deps.autopilot, peer_id);
        return false;
    }
    struct reconfig_verdict verdict = {.status = STATUS_DENIED};
    bool leaves = frame.request.kind == RECONFIG_KIND_LEAVE;
    if (!is_about_sender(&frame.request) && !replica_has_member(reconfig->deps.replica, peer_id) &&
        view_replica(reconfig->deps.view)->leader) {
        verdict = (struct reconfig_verdict){.status = STATUS_HINDERED,
                                            .text = "this node is not a member: run it on one"};
    } else if (leaves || !node_id_is_ephemeral(peer_id)) {
        validate_request(reconfig, &frame.request, &verdict);
    }
    struct frame_reconfig_reply reply = {
        .ticket = frame.ticket,
        .status = verdict.status,
        .state = verdict.state,
        .text = slice_text(verdict.text),
    };
    frame_reconfig_reply_encode(&reply, outbox_frame(reconfig->deps.outbox));
    (void)outbox_send(reconfig->deps.outbox, peer_id, FRAME_TYPE_RECONFIG_REPLY, false);
    return leaves && !frame.request.dry_run && verdict.status == STATUS_OK;
}

uint64_t reconfig_eviction_candidate(struct reconfig *reconfig, uint64_t joiner_id)
{
    if (!view_replica(reconfig->deps.view)->serving) {
        return 0;
    }
    struct roles_member members[CONFIGURED_MEMBERS_MAX];
    struct roles_view view;
    autopilot_members(reconfig->deps.autopilot, members, &view);
    return reconfig_member_to_evict(&view, joiner_id);
}

static void validate_request(struct reconfig *reconfig, const struct reconfig_request *request,
                             struct reconfig_verdict *out_verdict)
{
    bool stops = request->kind == RECONFIG_KIND_STOP;
    if (stops) {
        autopilot_expect_stop(reconfig->deps.autopilot, request->id);
    }
    view_sync(reconfig->deps.view);
    if (!view_replica(reconfig->deps.view)->serving ||
        view_replica(reconfig->deps.view)->transferring) {
        *out_verdict = (struct reconfig_verdict){.status = STATUS_NOT_LEADER};
        return;
    }
    struct roles_member members[CONFIGURED_MEMBERS_MAX];
    struct roles_view view;
    autopilot_members(reconfig->deps.autopilot, members, &view);
    reconfig_validate(request, &view, view_replica(reconfig->deps.view)->term, out_verdict);
    if (out_verdict->status == STATUS_OK && out_verdict->state == RECONFIG_STATE_DONE &&
        request->kind != RECONFIG_KIND_TRANSFER) {
        await_majority(reconfig, request, out_verdict);
    }
    if (stops && out_verdict->state == RECONFIG_STATE_DONE) {
        autopilot_dismiss(reconfig->deps.autopilot, request->id);
    }
    if (out_verdict->status == STATUS_OK) {
        take_step(reconfig, request, out_verdict);
    }
}

/* Turns the verdict DONE into UNDER_WAY while a configuration change is uncommitted. The list of
 * members already includes that change, but the next leader may never learn of it. A stop also
 * waits for a promotion that is not in the log yet, since that may need the stopping member. */
static void await_majority(const struct reconfig *reconfig, const struct reconfig_request *request,
                           struct reconfig_verdict *verdict)
{
    struct replica_view replica;
    replica_view(reconfig->deps.replica, &replica);
    if (replica.changing ||
        (request->kind == RECONFIG_KIND_STOP && autopilot_is_promoting(reconfig->deps.autopilot))) {
        verdict->state = RECONFIG_STATE_UNDER_WAY;
        (void)snprintf(verdict->text, sizeof verdict->text,
                       "the change of %016" PRIx64 " waits for a majority", request->id);
    }
}

/* On the leader: carries out the step chosen in `verdict`, such as demoting or removing a member.
 * If the replica refuses the step, the request's next attempt tries again. A requested transfer is
 * tried only once, so its refusal is reported as not begun. */
static void take_step(struct reconfig *reconfig, const struct reconfig_request *request,
                      struct reconfig_verdict *verdict)
{
    switch (verdict->step) {
    case RECONFIG_STEP_NONE:
        return;
    case RECONFIG_STEP_TRANSFER: {
        bool once = request->kind == RECONFIG_KIND_TRANSFER;
        uint64_t id = once && request->id != 0
                          ? request->id
                          : health_monitor_transfer_target(reconfig->deps.monitor);
        if (view_transfer_leadership(reconfig->deps.view, id) != STATUS_OK && once) {
            *verdict = (struct reconfig_verdict){.status = STATUS_NOT_LEADER};
        }
        view_invalidate(reconfig->deps.view);
        return;
    }
    case RECONFIG_STEP_DEMOTE:
        autopilot_demote(reconfig->deps.autopilot, request->id);
        return;
    case RECONFIG_STEP_REMOVE:
        (void)!replica_assign(reconfig->deps.replica, request->id, ROLE_NONE, on_step_done,
                              reconfig);
        return;
    case RECONFIG_STEP_NOTIFY:
        role_notice_send_removed(reconfig->deps.notice, request->id);
        return;
    }
}

static void on_step_done(void *ctx, enum status)
{
    struct reconfig *reconfig = ctx;
    view_invalidate(reconfig->deps.view);
}
