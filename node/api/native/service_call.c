/* Allocates and frees the calls of the service, and encodes their replies. */
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "node/api/native/service_internal.h"

#define POOL_MAX 1024u /* freed calls kept for reuse; enough for one busy connection */

struct service_call *call_take(struct service *service)
{
    struct list *link = list_pop(&service->pool);
    struct service_call *call;
    if (link != nullptr) {
        service->pool_count--;
        call = CONTAINER_OF(link, struct service_call, free_link);
    } else {
        call = xmalloc(sizeof *call);
    }
    /* The inline message is not cleared: 2 KiB for each call would cost more than decoding it. */
    memset(call, 0, offsetof(struct service_call, message));
    call->service = service;
    list_init(&call->free_link);
    list_init(&call->api.link);
    service->stats.in_flight++;
    return call;
}

void call_put(struct service_call *call)
{
    struct service *service = call->service;
    call_forget_request(call);
    service->stats.in_flight--;
    if (service->pool_count >= POOL_MAX) {
        free(call);
        return;
    }
    service->pool_count++;
    list_append(&service->pool, &call->free_link);
}

struct slice call_keep_message(struct service_call *call, struct slice message)
{
    uint8_t *into = call->message;
    if (message.len > MESSAGE_INLINE_LEN) {
        call->message_long = xmalloc(message.len);
        into = call->message_long;
    }
    memcpy(into, message.base, message.len);
    return slice_from(into, message.len);
}

size_t call_keep_keys(struct service_call *call)
{
    struct op *op = &call->request.op;
    size_t len = 0;
    if (op->key_count == 0) {
        op->keys = nullptr;
    } else if (op->key_count == 1) {
        call->key = op->keys[0];
        op->keys = &call->key;
    } else {
        len = op->key_count * sizeof *call->keys;
        call->keys = xmalloc(len);
        memcpy(call->keys, op->keys, len);
        op->keys = call->keys;
    }
    if (op->permit_count > 0) {
        size_t permits_len = op->permit_count * sizeof *call->permits;
        call->permits = xmalloc(permits_len);
        memcpy(call->permits, op->permits, permits_len);
        op->permits = call->permits;
        len += permits_len;
    }
    return len;
}

void call_forget_request(struct service_call *call)
{
    free(call->message_long);
    free(call->keys);
    free(call->permits);
    buf_deinit(&call->secret);
    buf_deinit(&call->access_change);
    call->message_long = nullptr;
    call->keys = nullptr;
    call->permits = nullptr;
}

uint64_t call_deadline_of(const struct service_call *call, uint64_t now_ns)
{
    uint64_t deadline_ns = call->request.deadline_ns;
    return deadline_ns == 0 ? now_ns + ms_to_ns(DEADLINE_MS_DEFAULT) : deadline_ns;
}

void call_answer(struct service_call *call, const struct proto_reply *reply)
{
    struct service *service = call->service;
    CHECK(call->state == CALL_STATE_ASKED);
    call->state = CALL_STATE_REPLYING;
    buf_clear(&service->reply);
    proto_encode_reply(reply, &service->reply);
    CHECK(!buf_overflown(&service->reply));
    call_forget_request(call); /* a reply may have to wait for a slow reader */
    api_call_keep(service->api, &call->api, call_len(call));
    api_call_reply(service->api, &call->api, buf_slice(&service->reply));
    if (service->reply.cap > loop_client_memory(service->config.loop)->len_max / 8) {
        buf_deinit(&service->reply);
    }
}

void call_answer_error(struct service_call *call, enum status status, const char *detail,
                       const struct violation *violation)
{
    struct proto_reply reply = {
        .id = call->request.id,
        .method = call->request.method,
        .status = status,
        .detail = detail == nullptr ? (struct slice){0} : slice_text(detail),
    };
    if (violation != nullptr) {
        reply.violation = *violation;
    }
    if (call->intercepted && status_api_error(status) == API_ERROR_INVALID) {
        access_meter(call->dispatch.access)->invalid++;
    }
    call_answer(call, &reply);
}

void call_answer_fields(struct service_call *call, struct fields *fields)
{
    struct proto_reply reply = {
        .id = call->request.id,
        .method = call->request.method,
        .fields = fields->items,
        .field_count = fields->count,
    };
    call_answer(call, &reply);
    fields_deinit(fields);
}
