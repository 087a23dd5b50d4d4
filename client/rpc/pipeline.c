/* A pipeline works in rounds. Each round sends the calls that are due over one connection, and a
 * call that certainly had no effect waits for a later round. A window limits what is in flight: the
 * node stops reading at 1,024 requests or 1 MiB of unread replies, and a write that blocked then
 * would never finish. */
#include "client/rpc/pipeline.h"

#include <stdlib.h>

#include "client/rpc/base/reply.h"
#include "client/rpc/base/retry.h"
#include "client/rpc/client.h"
#include "client/rpc/pooled_conn.h"
#include "client/rpc/remote/remote.h"
#include "client/rpc/socket_probe.h"
#include "fsm/base/alloc.h"

#define WINDOW_CALLS 1024u
/* The most keys in all unanswered requests together. Each outcome takes under 512 bytes, so the
 * unread replies stay below 1 MiB, at which the node stops reading. A call that is sent alone may
 * have more keys. */
#define WINDOW_KEYS    2048u
#define ROUND_PAUSE_NS (RETRY_PAUSE_NS_MIN / 2) /* the shortest pause that retry.h can ask for */

struct flight {
    struct proto_request request;
    struct retry retry;
    struct remote_call remote; /* used only by a client with a URL */
    enum retry_action action;
    uint64_t sent_ns;
    uint64_t overdue_ns; /* when the call times out, or its `on_overdue` is next asked */
};

struct pipeline {
    struct tenure_client *client;
    const struct pipeline_call *calls;
    pipeline_done_cb cb;
    void *ctx;
    struct pooled_conn *pooled;
    /* The state of each call, in the caller's order. Their request ids are consecutive. */
    struct flight *flights;
    size_t count;
    size_t open; /* the number of calls that have not ended */

    /* The remaining fields describe the current round: one attempt to send all due calls over one
     * connection. */
    /* No call with an index below this one awaits its reply. */
    size_t oldest;
    size_t next; /* index of the next call to consider for sending */
    size_t window_calls;
    size_t window_keys;
    bool must_close; /* true if a call has timed out whose late reply must not be delivered */
    bool must_probe; /* true if a call at a unix socket has just been given more time */
    struct proto_scanner scanner;
    struct proto_reply reply; /* the reply that is being handled */
};

static uint64_t pipeline_now(const struct pipeline *pipeline)
{
    return pipeline->client->io->now(pipeline->client->io->ctx);
}

/* Reports an event to the call's retry state machine. If the call ends with an error, runs the
 * callback. */
static void flight_step(struct pipeline *pipeline, struct flight *flight, enum retry_event event,
                        enum status status)
{
    if (flight->action == RETRY_ACTION_RECEIVE) {
        pipeline->window_calls--;
        pipeline->window_keys -= flight->request.op.key_count;
    }
    struct remote *remote = pipeline->client->remote;
    const struct remote_step step = {event, status, pipeline->pooled->conn, &pipeline->reply};
    flight->action = remote != nullptr
                         ? remote_call_step(remote, &flight->remote, &flight->retry, &step)
                         : retry_step(&flight->retry, event, status, pipeline_now(pipeline));
    if (flight->action != RETRY_ACTION_FINISH) {
        return;
    }
    pipeline->open--;
    if (flight->retry.status != STATUS_OK) {
        pipeline->cb(pipeline->ctx, (size_t)(flight - pipeline->flights),
                     failure_set(nullptr, flight->retry.status, (struct slice){0}, nullptr),
                     nullptr);
    }
}

/* Closes the connection, and reports `event` to every call in flight. */
static void drop_connection(struct pipeline *pipeline, enum retry_event event, enum status status)
{
    pooled_conn_disconnect(pipeline->client->io, pipeline->pooled);
    for (size_t i = pipeline->oldest; i < pipeline->next; i++) {
        if (pipeline->flights[i].action == RETRY_ACTION_RECEIVE) {
            flight_step(pipeline, &pipeline->flights[i], event, status);
        }
    }
}

static bool window_has_room(const struct pipeline *pipeline, const struct flight *flight)
{
    return pipeline->window_calls == 0 ||
           (pipeline->window_calls < WINDOW_CALLS &&
            pipeline->window_keys + flight->request.op.key_count <= WINDOW_KEYS &&
            pipeline->pooled->out.len < POOLED_CONN_LEN_MAX / 2);
}

static void encode_flight(struct pipeline *pipeline, struct flight *flight)
{
    struct pooled_conn *pooled = pipeline->pooled;
    if (pipeline->client->remote == nullptr) {
        pooled_conn_encode(pooled, &flight->request);
        return;
    }
    pooled_conn_date(pooled, &flight->request);
    remote_call_encode(pipeline->client->remote, &flight->remote, pooled->conn, &flight->request,
                       &pooled->out);
}

/* Sends, in one write, as many due requests as the limits on unanswered calls and keys allow. If
 * the write fails, any of them except the last may have reached the node. */
static void fill_window(struct pipeline *pipeline)
{
    const struct io *io = pipeline->client->io;
    struct pooled_conn *pooled = pipeline->pooled;
    struct flight *last = nullptr;
    uint64_t now_ns = pipeline_now(pipeline);
    uint64_t deadline_ns = 0;
    buf_clear(&pooled->out);
    for (; pipeline->next < pipeline->count; pipeline->next++) {
        struct flight *flight = &pipeline->flights[pipeline->next];
        if (flight->action != RETRY_ACTION_SEND) {
            continue;
        }
        if (!window_has_room(pipeline, flight)) {
            break;
        }
        encode_flight(pipeline, flight);
        flight->sent_ns = now_ns;
        flight->action = retry_step(&flight->retry, RETRY_EVENT_SENT, STATUS_OK, now_ns);
        pipeline->window_calls++;
        pipeline->window_keys += flight->request.op.key_count;
        deadline_ns = max_u64(deadline_ns, flight->retry.deadline_ns);
        last = flight;
    }
    if (last == nullptr) {
        return;
    }
    enum status st = buf_overflown(&pooled->out)
                         ? STATUS_TOO_LARGE
                         : io->send(io->ctx, pooled->conn, buf_slice(&pooled->out), deadline_ns, 0);
    if (st != STATUS_OK) {
        flight_step(pipeline, last, RETRY_EVENT_SEND_FAILED, st);
        drop_connection(pipeline, RETRY_EVENT_LOST, st);
    }
}

/* Handles an invalid message or one with id 0, and closes the connection. An error with id 0 means
 * that the node executed nothing that was sent on this connection. */
static void take_refusal(struct pipeline *pipeline, struct slice message)
{
    struct proto_reply reply;
    bool refused = proto_decode_reply(pipeline->pooled->decoder, message, PROTO_METHOD_HELLO,
                                      &reply) == STATUS_OK &&
                   status_class(reply.status) != STATUS_CLASS_DONE;
    drop_connection(pipeline, refused ? RETRY_EVENT_REFUSED : RETRY_EVENT_LOST,
                    refused ? reply.status : STATUS_OK);
}

static void take_message(struct pipeline *pipeline, struct slice message)
{
    uint32_t id = 0;
    if (proto_reply_id(message, &id) != STATUS_OK || id == 0) {
        take_refusal(pipeline, message);
        return;
    }
    size_t idx = id - pipeline->flights[0].request.id;
    if (idx >= pipeline->count || pipeline->flights[idx].action != RETRY_ACTION_RECEIVE) {
        return;
    }
    struct flight *flight = &pipeline->flights[idx];
    struct proto_reply *reply = &pipeline->reply;
    if (proto_decode_reply(pipeline->pooled->decoder, message, flight->request.method, reply) !=
            STATUS_OK ||
        !proto_reply_fits(&flight->request, reply)) {
        drop_connection(pipeline, RETRY_EVENT_LOST, STATUS_OK);
        return;
    }
    flight_step(pipeline, flight, RETRY_EVENT_ANSWERED, reply->status);
    if (reply->status == STATUS_OK) {
        const struct reply_source source = {.reply = reply,
                                            .message_len = message.len,
                                            .request = &flight->request,
                                            .sent_ns = flight->sent_ns};
        struct tenure_reply *answer = reply_create(&source);
        CHECK(answer != nullptr);
        pipeline->cb(pipeline->ctx, idx, TENURE_ERROR_NONE, answer);
        tenure_reply_free(answer);
    }
}

static void read_replies(struct pipeline *pipeline)
{
    const struct io *io = pipeline->client->io;
    struct pooled_conn *pooled = pipeline->pooled;
    enum proto_verdict verdict = PROTO_VERDICT_REFUSED;
    size_t used = 0;
    if (io->receive(io->ctx, pooled->conn, &pooled->in, 0) != STATUS_NOT_CONNECTED) {
        verdict = PROTO_VERDICT_MORE;
    }
    while (verdict != PROTO_VERDICT_REFUSED && pooled->conn >= 0 && used < pooled->in.len) {
        size_t len = 0;
        struct slice rest = slice_from(pooled->in.base + used, pooled->in.len - used);
        verdict = proto_scanner_look(&pipeline->scanner, rest, &len);
        if (verdict != PROTO_VERDICT_WHOLE) {
            break;
        }
        take_message(pipeline, slice_from(rest.base, len));
        used += len;
    }
    buf_consume(&pooled->in, used);
    if (verdict == PROTO_VERDICT_REFUSED) {
        drop_connection(pipeline, RETRY_EVENT_LOST, STATUS_OK);
    }
}

/* Lets an overdue call wait on if it has overtime left and its caller agrees, or times it out. */
static void review_overdue(struct pipeline *pipeline, size_t idx, uint64_t now_ns)
{
    const struct pipeline_call *call = &pipeline->calls[idx];
    struct flight *flight = &pipeline->flights[idx];
    struct remote *remote = pipeline->client->remote;
    if (remote != nullptr) {
        remote_note_overdue(remote, pipeline->pooled->conn);
    }
    uint64_t end_ns = flight->request.deadline_ns + CLIENT_ANSWER_GRACE_NS;
    if (now_ns < end_ns && call->on_overdue(call->ctx, idx)) {
        flight->overdue_ns = min_u64(now_ns + ms_to_ns(call->call.deadline_ms), end_ns);
        pipeline->must_probe = !remote_call_keeps_conn(remote, &flight->request);
        return;
    }
    pipeline->must_close |= !remote_call_keeps_conn(remote, &flight->request);
    flight_step(pipeline, flight, RETRY_EVENT_TIMED_OUT, STATUS_OK);
}

/* Reviews the calls in flight that are overdue at `now_ns`. Returns when the next one is. */
static uint64_t expire_flights(struct pipeline *pipeline, uint64_t now_ns)
{
    uint64_t next_ns = UINT64_MAX;
    for (size_t i = pipeline->oldest; i < pipeline->next; i++) {
        struct flight *flight = &pipeline->flights[i];
        if (flight->action == RETRY_ACTION_RECEIVE && flight->overdue_ns <= now_ns) {
            review_overdue(pipeline, i, now_ns);
        }
        if (flight->action == RETRY_ACTION_RECEIVE) {
            next_ns = min_u64(next_ns, flight->overdue_ns);
        } else if (i == pipeline->oldest) {
            pipeline->oldest++;
        }
    }
    return next_ns;
}

static void exchange_calls(struct pipeline *pipeline)
{
    const struct io *io = pipeline->client->io;
    struct pooled_conn *pooled = pipeline->pooled;
    pipeline->oldest = 0;
    pipeline->next = 0;
    pipeline->must_close = false;
    pipeline->must_probe = false;
    proto_scanner_init(&pipeline->scanner);
    buf_clear(&pooled->in);
    while (pooled->conn >= 0 && (pipeline->next < pipeline->count || pipeline->window_calls > 0)) {
        fill_window(pipeline);
        uint64_t until_ns = expire_flights(pipeline, 0);
        if (pipeline->must_probe && pipeline->window_calls > 0 &&
            socket_probe_is_stuck(pipeline->client, pooled->conn, until_ns)) {
            drop_connection(pipeline, RETRY_EVENT_TIMED_OUT, STATUS_OK);
        }
        pipeline->must_probe = false;
        if (pipeline->window_calls > 0 &&
            io->await(io->ctx, pooled->conn, 0, until_ns) == IO_EVENT_READABLE) {
            read_replies(pipeline);
        }
        if (pipeline_now(pipeline) >= until_ns) {
            (void)expire_flights(pipeline, pipeline_now(pipeline));
        }
    }
    if (pipeline->must_close || pooled->in.len > 0) {
        pooled_conn_disconnect(io, pooled);
    }
}

/* Sends the calls that are due over one connection and waits for their replies. Returns the time at
 * which the unfinished calls should be tried again. */
static uint64_t run_round(struct pipeline *pipeline)
{
    enum status st = STATUS_OK;
    /* A view's pipeline is that of a keeper, whose renewals wait for the releases in it too. */
    enum search_lane lane =
        pipeline->client->parent != nullptr ? SEARCH_LANE_RENEWAL : SEARCH_LANE_CALL;
    struct pooled_use use = {
        .need = {.deadline_ns = UINT64_MAX, .rank.lane = lane, .takes_idle = true}};
    struct remote *remote = pipeline->client->remote;
    bool must_close = remote != nullptr && remote_must_close(remote);
    for (size_t i = 0; i < pipeline->count; i++) {
        const struct flight *flight = &pipeline->flights[i];
        if (flight->action != RETRY_ACTION_FINISH) {
            use.need.deadline_ns = min_u64(use.need.deadline_ns, flight->retry.deadline_ns);
            use.closes_channel =
                use.closes_channel ||
                (must_close && remote_call_waits_for_close(remote, &flight->request));
        }
    }
    enum retry_event event = pooled_conn_connect(pipeline->client, pipeline->pooled, &use, &st);
    uint64_t now_ns = pipeline_now(pipeline);
    for (size_t i = 0; i < pipeline->count; i++) {
        struct flight *flight = &pipeline->flights[i];
        if (flight->action != RETRY_ACTION_FINISH && flight->retry.wait_until_ns <= now_ns) {
            flight_step(pipeline, flight, event, st);
        }
    }
    exchange_calls(pipeline);
    uint64_t next_ns = UINT64_MAX;
    for (size_t i = 0; i < pipeline->count; i++) {
        if (pipeline->flights[i].action != RETRY_ACTION_FINISH) {
            next_ns = min_u64(next_ns, pipeline->flights[i].retry.wait_until_ns);
        }
    }
    return max_u64(next_ns, pipeline_now(pipeline) + ROUND_PAUSE_NS);
}

void pipeline_run(struct tenure_client *client, const struct pipeline_call *calls, size_t count,
                  pipeline_done_cb cb, void *ctx)
{
    struct pipeline pipeline = {
        .client = client, .calls = calls, .cb = cb, .ctx = ctx, .count = count, .open = count};
    size_t key_count = 0;
    size_t permit_count = 0;
    for (size_t i = 0; i < count; i++) {
        key_count += calls[i].call.item_count;
        permit_count += calls[i].permit_count;
    }
    struct permit *permits = xcalloc(permit_count + 1, sizeof *permits);
    struct permit *room = permits;
    struct key_item *keys = xcalloc(key_count + 1, sizeof *keys);
    pipeline.flights = xcalloc(count + 1, sizeof *pipeline.flights);
    CHECK(count < UINT32_MAX);
    uint32_t first_id = client_draw_ids(client, (uint32_t)count);
    uint64_t now_ns = pipeline_now(&pipeline);
    for (size_t i = 0, at = 0; i < count; at += calls[i++].call.item_count) {
        struct flight *flight = &pipeline.flights[i];
        flight->request = client_request(client, calls[i].method, &calls[i].call, &keys[at]);
        client_add_permits(&flight->request, calls[i].permits, calls[i].permit_count, room);
        room += calls[i].permit_count;
        flight->request.id = first_id + (uint32_t)i;
        uint64_t deadline_ns = now_ns + ms_to_ns(calls[i].call.deadline_ms);
        flight->overdue_ns = deadline_ns + CLIENT_ANSWER_GRACE_NS;
        flight->request.deadline_ns = deadline_ns + ms_to_ns(calls[i].overtime_ms);
        flight->action =
            retry_start(&flight->retry, deadline_ns, false, now_ns ^ flight->request.id);
        if (client->remote != nullptr) {
            remote_call_begin(client->remote, &flight->remote, &flight->request, &flight->retry);
        }
    }
    pipeline.pooled = pooled_conn_take(client, (uint32_t)min_u64(key_count, KEYS_MAX));
    while (pipeline.open > 0) {
        uint64_t next_ns = run_round(&pipeline);
        if (pipeline.open > 0) {
            (void)client->io->await(client->io->ctx, -1, 0, next_ns);
        }
    }
    pooled_conn_return(client, pipeline.pooled);
    free(pipeline.flights);
    free(permits);
    free(keys);
}
