/* Watch calls. A watch stays in state ASKED as long as its stream lasts, and is answered when the
 * stream ends. Until then its changes are sent as separate messages, each tracked by a `struct
 * service_call` of its own. */
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "node/api/native/service_internal.h"

#define RULE_WATCH "must be the only watch on its connection"

static size_t on_changes(struct dispatch_watch *dispatch_watch, const struct watch_part *part);
static void on_watch_end(struct dispatch_watch *dispatch_watch, bool slow);

void call_watch(struct service_call *call)
{
    struct service *service = call->service;
    if (subscription_of(service, call->api.conn) != nullptr) {
        struct violation violation;
        violation_set_text(&violation, "watch", "another", RULE_WATCH);
        call_answer_error(call, STATUS_INVALID, nullptr, &violation);
        return;
    }
    struct subscription *subscription = xcalloc(1, sizeof *subscription);
    *subscription = (struct subscription){
        .watch = {.on_changes = on_changes, .on_end = on_watch_end},
        .call = call,
    };
    enum status st = dispatch_watch(service->config.dispatch, &subscription->watch, &call->request,
                                    loop_now_ns(service->config.loop));
    if (st != STATUS_OK) {
        free(subscription);
        call_answer_error(call, st, nullptr, nullptr);
        return;
    }
    call->subscription = subscription;
    subscription->ns_len = call->request.op.ns.len;
    if (subscription->ns_len > 0) {
        memcpy(subscription->ns, call->request.op.ns.base, subscription->ns_len);
    }
    call_forget_request(call); /* the stream may last indefinitely, and needs only the id */
    api_call_keep(service->api, &call->api, sizeof *call);
    api_call_note_lasting(service->api, &call->api);
    list_init(&subscription->link);
    list_append(&service->subscriptions, &subscription->link);
}

void subscriptions_check(struct service *service)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &service->subscriptions)
    {
        struct subscription *subscription = CONTAINER_OF(link, struct subscription, link);
        struct service_call *call = subscription->call;
        struct slice ns =
            slice_from(subscription->ns_len > 0 ? subscription->ns : nullptr, subscription->ns_len);
        const char *why =
            call->state == CALL_STATE_ASKED
                ? access_check_watch(service->config.node.access, &call->peer->caller, ns)
                : nullptr;
        if (why != nullptr) {
            dispatch_unwatch(service->config.dispatch, &subscription->watch);
            call_answer_error(call, STATUS_DENIED, why, nullptr);
        }
    }
}

struct subscription *subscription_of(struct service *service, const struct api_conn *conn)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &service->subscriptions)
    {
        struct subscription *subscription = CONTAINER_OF(link, struct subscription, link);
        if (subscription->call->api.conn == conn) {
            return subscription;
        }
    }
    return nullptr;
}

void subscription_end(struct service_call *call)
{
    dispatch_unwatch(call->service->config.dispatch, &call->subscription->watch);
    list_remove(&call->subscription->link);
    free(call->subscription);
    call->subscription = nullptr;
}

static size_t on_changes(struct dispatch_watch *dispatch_watch, const struct watch_part *part)
{
    struct subscription *subscription = CONTAINER_OF(dispatch_watch, struct subscription, watch);
    struct service *service = subscription->call->service;
    uint8_t resume[WATCH_POSITION_LEN];
    watch_position_write(&part->position, resume);
    struct change *shown = nullptr;
    uint32_t count = part->change_count;
    const struct caller *caller = &subscription->call->peer->caller;
    if (!access_may_read(service->config.node.access, caller, (struct slice){0})) {
        shown = xcalloc(part->change_count + 1, sizeof *shown);
        count = 0;
        for (uint32_t i = 0; i < part->change_count; i++) {
            if (access_may_read(service->config.node.access, caller, part->changes[i].ns)) {
                shown[count++] = part->changes[i];
            }
        }
    }
    const struct proto_changes changes = {
        .id = subscription->call->request.id,
        .resume = slice_from(resume, sizeof resume),
        .changes = shown != nullptr ? shown : part->changes,
        .change_count = count,
    };
    buf_clear(&service->reply);
    proto_encode_changes(&changes, &service->reply);
    free(shown);
    CHECK(!buf_overflown(&service->reply));
    struct service_call *message = call_take(service);
    message->state = CALL_STATE_REPLYING;
    message->subscriber = subscription;
    message->sent_len = service->reply.len + sizeof *message;
    api_call_begin(subscription->call->api.conn, &message->api);
    api_call_keep(service->api, &message->api, sizeof *message);
    api_call_reply(service->api, &message->api, buf_slice(&service->reply));
    return message->sent_len;
}

static void on_watch_end(struct dispatch_watch *dispatch_watch, bool slow)
{
    struct service_call *call = CONTAINER_OF(dispatch_watch, struct subscription, watch)->call;
    if (slow) {
        api_conn_refuse(call->api.conn); /* which ends the call */
        return;
    }
    call_answer(call, &(struct proto_reply){.id = call->request.id,
                                            .method = PROTO_METHOD_WATCH,
                                            .list_again = true});
}
