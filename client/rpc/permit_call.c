/* The calls with permits, and the reads of queues.
 *
 * A request may wait at its node for a minute at most, so a longer tenure_acquire() is a series of
 * requests. All but the last ask with `stay`, and their ticket then outlives them long enough for
 * the next one to continue it, also after a restart of the node. The last one is short, and leaves
 * it to the node to withdraw the ticket unless another call of this owner needs it.
 *
 * A call that finds many others of its client waiting for the key first stands in line (lines.h).
 */
#include <pthread.h>
#include <string.h>

#include "client/rpc/base/reply.h"
#include "client/rpc/client.h"
#include "client/rpc/lines.h"
#include "client/tenure_admin.h"

#define WAIT_MS_MAX 50000u /* of one request, which leaves its node time to answer */
#define LAST_MS     100u   /* the wait of the last request */
#define PAUSE_MS    100u   /* after a failed request, before the next */
#define FULL_MS     1000u  /* after a request that found no room for its ticket */
/* The timeout for giving up a place in the queue. If it passes, the ticket's TTL does that. */
#define WITHDRAW_MS    1000u
#define RESUME_LEN_MAX 64u

static_assert(TENURE_PERMITS_MAX == PERMITS_MAX && TENURE_WHOLE_KEY == PERMIT_ALL,
              "the same numbers inside and outside");

/* A request on one key, with the memory that it borrows. It must not be copied. */
struct single_request {
    struct proto_request request;
    struct key_item key;
    struct permit permits[PERMITS_MAX];
};

/* The state of one tenure_acquire() that waits. */
struct queued_call {
    struct tenure_client *client;
    const struct tenure_permit_call *ask;
    const char *lock_key; /* see client_acquire() */
    struct proto_request request;
    uint64_t deadline_ms; /* how long each request may take beyond its wait */
    uint64_t since_ns;    /* when the wait began */
    uint64_t end_ns;      /* when the wait ends */
    /* True while the caller may have a ticket that no request of this call will end. */
    bool may_have_ticket;
    /* If a request ended UNKNOWN and none has been answered since, its failure; otherwise the error
     * is NONE. */
    struct tenure_failure unknown;
    struct tenure_failure failure;
};

static enum tenure_error call_once(struct tenure_client *client, enum proto_method method,
                                   const struct tenure_permit_call *ask,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure);
static enum tenure_error build_request(struct tenure_client *client, enum proto_method method,
                                       const struct tenure_permit_call *ask,
                                       struct single_request *out_single,
                                       struct tenure_failure *out_failure);
static struct call_timing timing_of(const struct tenure_call *call);
static void wait_for_turn(struct queued_call *queued, struct tenure_reply **out_reply);
static bool stand_in_line(struct queued_call *queued, struct line_place *place,
                          struct tenure_reply **out_reply);
static bool ask_in_queue(struct queued_call *queued, struct tenure_reply **out_reply);
static uint64_t longest_wait_ms(const struct queued_call *queued);
static bool is_queue_full(const struct tenure_failure *failure);
static bool may_pass(const struct tenure_failure *failure);
static bool pause_for(const struct queued_call *queued, uint64_t pause_ms);
static void withdraw_ticket(const struct queued_call *queued);

enum tenure_error tenure_acquire(struct tenure_client *client, const struct tenure_permit_call *ask,
                                 struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure)
{
    return client_acquire(client, ask, nullptr, out_reply, out_failure);
}

enum tenure_error client_acquire(struct tenure_client *client, const struct tenure_permit_call *ask,
                                 const char *lock_key, struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure)
{
    if (ask->call.wait_ms == 0) {
        return call_once(client, PROTO_METHOD_ACQUIRE, ask, out_reply, out_failure);
    }
    struct single_request single;
    struct queued_call queued = {.client = client, .ask = ask, .lock_key = lock_key};
    enum tenure_error error =
        build_request(client, PROTO_METHOD_ACQUIRE, ask, &single, out_failure);
    if (error == TENURE_ERROR_NONE) {
        error = client_deadline(client, ask->call.deadline_ms, &queued.deadline_ms, out_failure);
    }
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    uint64_t now_ns = client->io->now(client->io->ctx);
    bool fits = ask->call.wait_ms < (UINT64_MAX - now_ns) / NS_PER_MS;
    queued.end_ns = fits ? now_ns + ms_to_ns(ask->call.wait_ms) : UINT64_MAX;
    queued.since_ns = now_ns;
    queued.request = single.request;
    wait_for_turn(&queued, out_reply);
    /* With `only_new`, other processes may share the ticket. A local node knows whether they do,
     * and withdraws it otherwise. */
    if (queued.may_have_ticket && (!queued.request.only_new || client->remote != nullptr)) {
        withdraw_ticket(&queued);
    }
    const struct tenure_failure *failure =
        queued.unknown.error != TENURE_ERROR_NONE ? &queued.unknown : &queued.failure;
    if (out_failure != nullptr) {
        *out_failure = *failure;
    }
    return failure->error;
}

enum tenure_error tenure_take_permits(struct tenure_client *client,
                                      const struct tenure_permit_call *ask,
                                      struct tenure_reply **out_reply,
                                      struct tenure_failure *out_failure)
{
    return ask->permit_count == 0
               ? tenure_take(client, &ask->call, out_reply, out_failure)
               : call_once(client, PROTO_METHOD_TAKE, ask, out_reply, out_failure);
}

enum tenure_error tenure_claim_permits(struct tenure_client *client,
                                       const struct tenure_permit_call *ask,
                                       struct tenure_reply **out_reply,
                                       struct tenure_failure *out_failure)
{
    return ask->permit_count == 0
               ? tenure_claim(client, &ask->call, out_reply, out_failure)
               : call_once(client, PROTO_METHOD_CLAIM, ask, out_reply, out_failure);
}

enum tenure_error tenure_renew_permits(struct tenure_client *client,
                                       const struct tenure_permit_call *ask,
                                       struct tenure_reply **out_reply,
                                       struct tenure_failure *out_failure)
{
    return ask->permit_count == 0
               ? tenure_renew(client, &ask->call, out_reply, out_failure)
               : call_once(client, PROTO_METHOD_RENEW, ask, out_reply, out_failure);
}

bool tenure_reply_blocked(const struct tenure_reply *reply, struct tenure_blocked *out_blocked)
{
    if (reply->outcome_count != 1 || reply->outcomes[0].kind != TENURE_OUTCOME_FULL ||
        reply->field_count != REPLY_BLOCKED_FIELDS) {
        return false;
    }
    *out_blocked = (struct tenure_blocked){.key = reply->fields[0].text,
                                           .used = reply->fields[1].number,
                                           .limit = reply->fields[2].number,
                                           .waiting = reply->fields[3].number};
    return true;
}

enum tenure_error tenure_describe(struct tenure_client *client, const struct tenure_call *call,
                                  struct tenure_description **out_description,
                                  struct tenure_failure *out_failure)
{
    struct single_request single;
    const struct tenure_permit_call ask = {.call = *call};
    enum tenure_error error =
        build_request(client, PROTO_METHOD_DESCRIBE, &ask, &single, out_failure);
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    struct buf from;
    struct tenure_reply *reply = nullptr;
    buf_init(&from, RESUME_LEN_MAX);
    if (call->after != nullptr && !client_read_resume(call->after, &from)) {
        struct violation violation;
        violation_set(&violation, "after", slice_text(call->after), PROTO_RULE_FROM);
        error = failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
    } else {
        single.request.from = call->after != nullptr ? buf_slice(&from) : (struct slice){0};
        single.request.after = (struct slice){0};
        error = client_call(client, &single.request, timing_of(call), &reply, out_failure);
    }
    buf_deinit(&from);
    if (error == TENURE_ERROR_NONE) {
        *out_description = reply_description(reply);
    }
    return error;
}

enum tenure_error tenure_why(struct tenure_client *client, const struct tenure_call *call,
                             struct tenure_reply **out_reply, struct tenure_failure *out_failure)
{
    struct single_request single;
    enum tenure_error error =
        build_request(client, call->item_count > 0 ? PROTO_METHOD_DESCRIBE : PROTO_METHOD_QUEUES,
                      &(struct tenure_permit_call){.call = *call}, &single, out_failure);
    single.request.why = call->item_count == 0 || !call->items[0].has_if_token;
    single.request.why_token = single.request.why ? 0 : call->items[0].if_token;
    single.key.has_if_token = false;
    return error == TENURE_ERROR_NONE
               ? client_call(client, &single.request, timing_of(call), out_reply, out_failure)
               : error;
}

void client_add_permits(struct proto_request *request, const struct tenure_permit *permits,
                        size_t count, struct permit *room)
{
    CHECK(count <= PERMITS_MAX);
    for (size_t i = 0; i < count; i++) {
        room[i] =
            (struct permit){.key = slice_text(permits[i].key != nullptr ? permits[i].key : ""),
                            .weight = max_u64(permits[i].weight, 1),
                            .limit = permits[i].limit,
                            .exclusive = permits[i].exclusive};
    }
    request->op.permits = room;
    request->op.permit_count = (uint32_t)count;
}

static enum tenure_error call_once(struct tenure_client *client, enum proto_method method,
                                   const struct tenure_permit_call *ask,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure)
{
    struct single_request single;
    enum tenure_error error = build_request(client, method, ask, &single, out_failure);
    return error == TENURE_ERROR_NONE
               ? client_call(client, &single.request, timing_of(&ask->call), out_reply, out_failure)
               : error;
}

/* Refuses only what the request has no room for. The node checks the rest. */
static enum tenure_error build_request(struct tenure_client *client, enum proto_method method,
                                       const struct tenure_permit_call *ask,
                                       struct single_request *out_single,
                                       struct tenure_failure *out_failure)
{
    struct violation violation;
    if (ask->call.item_count != 1 && method != PROTO_METHOD_QUEUES) {
        violation_set_u64(&violation, "keys", ask->call.item_count, RULE_ONE_KEY);
    } else if (ask->permit_count > PERMITS_MAX) {
        violation_set_u64(&violation, "permits", ask->permit_count, RULE_PERMITS);
    } else if (ask->call.limit > UINT32_MAX) {
        violation_set_u64(&violation, "limit", ask->call.limit, PROTO_RULE_LIMIT);
    } else {
        out_single->request = client_request(client, method, &ask->call, &out_single->key);
        client_add_permits(&out_single->request, ask->permits, ask->permit_count,
                           out_single->permits);
        return TENURE_ERROR_NONE;
    }
    return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
}

static struct call_timing timing_of(const struct tenure_call *call)
{
    return (struct call_timing){.deadline_ms = call->deadline_ms, .cancel_fd = call->cancel_fd};
}

/* Leaves the result in queued->failure, and in *out_reply if that has no error. */
static void wait_for_turn(struct queued_call *queued, struct tenure_reply **out_reply)
{
    const struct op *op = &queued->request.op;
    struct slice key = queued->lock_key != nullptr ? slice_text(queued->lock_key) : op->keys[0].key;
    struct line_place place;
    bool is_at_front = line_join(queued->client, op->ns, key, queued->ask->call.cancel_fd, &place);
    pthread_cleanup_push(line_leave, &place);
    if (is_at_front || stand_in_line(queued, &place, out_reply)) {
        while (ask_in_queue(queued, out_reply)) {
        }
    }
    pthread_cleanup_pop(1);
}

/* Waits in line if others are in the way. An owner that may hold the key already tries once first,
 * since it must not wait behind those that wait for it. Returns as ask_in_queue() does. */
static bool stand_in_line(struct queued_call *queued, struct line_place *place,
                          struct tenure_reply **out_reply)
{
    if (queued->lock_key != nullptr) {
        line_wait(place, queued->client->io, queued->end_ns);
        return true;
    }
    const struct tenure_call *call = &queued->ask->call;
    struct proto_request request = queued->request;
    request.wait_ms = 0;
    struct tenure_reply *reply = nullptr;
    enum tenure_error error =
        client_call(queued->client, &request, timing_of(call), &reply, &queued->failure);
    if (error == TENURE_ERROR_UNKNOWN) {
        queued->unknown = queued->failure;
        return true; /* it may hold the key now */
    }
    bool waits = error != TENURE_ERROR_NONE && may_pass(&queued->failure);
    if (error == TENURE_ERROR_NONE) {
        struct tenure_blocked blocked;
        waits =
            reply->outcomes[0].kind == TENURE_OUTCOME_HELD ||
            (tenure_reply_blocked(reply, &blocked) && strcmp(blocked.key, call->items[0].key) == 0);
        if (reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED) {
            *out_reply = reply;
            return false;
        }
        tenure_reply_free(reply);
    }
    if (waits) {
        line_wait(place, queued->client->io, queued->end_ns);
    }
    return true;
}

/* Sends the next request of a wait. Returns true if another must follow. Otherwise the result is in
 * queued->failure, and in *out_reply if that has no error. */
static bool ask_in_queue(struct queued_call *queued, struct tenure_reply **out_reply)
{
    const struct io *io = queued->client->io;
    uint64_t sent_ns = io->now(io->ctx);
    uint64_t left_ns = sub_or_zero_u64(queued->end_ns, sent_ns);
    uint64_t left_ms = left_ns / NS_PER_MS + 1;
    struct proto_request request = queued->request;
    request.stay = left_ms > 2 * LAST_MS;
    request.wait_ms = request.stay ? min_u64(left_ms - LAST_MS, longest_wait_ms(queued)) : left_ms;
    const struct call_timing timing = {
        .deadline_ms = min_u64(request.wait_ms + queued->deadline_ms, DEADLINE_MS_MAX),
        .cancel_fd = queued->ask->call.cancel_fd,
        .since_ns = queued->since_ns};
    struct tenure_reply *reply = nullptr;
    enum tenure_error error =
        client_call(queued->client, &request, timing, &reply, &queued->failure);
    if (error != TENURE_ERROR_NONE) {
        if (error == TENURE_ERROR_UNKNOWN) {
            queued->unknown = queued->failure;
        }
        bool passes = may_pass(&queued->failure);
        /* With `stay`, and over the network, the ticket also outlives UNAVAILABLE, as from a node
         * that stops. */
        bool stays = request.stay || queued->client->remote != nullptr;
        queued->may_have_ticket |= error == TENURE_ERROR_UNKNOWN || (stays && passes);
        bool is_full = is_queue_full(&queued->failure);
        bool goes_on = (passes || is_full) && pause_for(queued, is_full ? FULL_MS : PAUSE_MS) &&
                       io->now(io->ctx) < queued->end_ns;
        if (goes_on && queued->ask->on_retry != nullptr) {
            queued->ask->on_retry(queued->ask->ctx, &queued->failure);
        }
        return goes_on;
    }
    queued->unknown.error = TENURE_ERROR_NONE;
    queued->may_have_ticket = request.stay && reply->outcomes[0].kind != TENURE_OUTCOME_GRANTED;
    /* A refusal that comes early is final: the node had no queue to put the caller in. */
    bool ran_out = io->now(io->ctx) - sent_ns >= ms_to_ns(request.wait_ms) / 2;
    if (queued->may_have_ticket && ran_out && pause_for(queued, 0)) {
        tenure_reply_free(reply);
        return true;
    }
    *out_reply = reply;
    return false;
}

/* A node does not see a remote host die. It would renew the ticket and win the key for a dead
 * waiter until the wait ends, but it renews no ticket during a wait of half the ticket's TTL. */
static uint64_t longest_wait_ms(const struct queued_call *queued)
{
    bool is_remote = queued->client->remote != nullptr;
    return is_remote ? ticket_ttl_ms(queued->ask->call.ttl_ms) / 2 : WAIT_MS_MAX;
}

/* Returns true if the node had no room for another ticket. There will be once the queue moves.
 * The detail then begins with `tickets` or `tickets_per_key`. Other details may name a namespace.
 */
static bool is_queue_full(const struct tenure_failure *failure)
{
    struct tenure_failure full;
    (void)failure_set(&full, STATUS_LIMIT, slice_text(limit_kind_name(LIMIT_KIND_TICKETS)),
                      nullptr);
    return strncmp(failure->message, full.message, strlen(full.message)) == 0;
}

/* Returns true for a failure that a waiter should sit out, such as a restart of its node. */
static bool may_pass(const struct tenure_failure *failure)
{
    static const enum status lasting[] = {STATUS_LIMIT, STATUS_NODE_ENDED, STATUS_NODE_FAILED};
    for (size_t i = 0; i < sizeof lasting / sizeof lasting[0]; i++) {
        if (strcmp(failure->status, status_name(lasting[i])) == 0) {
            return false;
        }
    }
    return failure->error == TENURE_ERROR_UNAVAILABLE || failure->error == TENURE_ERROR_UNKNOWN;
}

/* Sleeps, but not beyond the end of the wait. Returns false if the call is cancelled. */
static bool pause_for(const struct queued_call *queued, uint64_t pause_ms)
{
    const struct io *io = queued->client->io;
    uint64_t until_ns = min_u64(io->now(io->ctx) + ms_to_ns(pause_ms), queued->end_ns);
    return io->await(io->ctx, -1, queued->ask->call.cancel_fd, until_ns) != IO_EVENT_CANCELLED;
}

/* The node withdraws the ticket of a connection that closes, but it may have died, and it knows
 * nothing of a caller that gives up between two requests. */
static void withdraw_ticket(const struct queued_call *queued)
{
    const struct tenure_item item = {.key = queued->ask->call.items[0].key};
    const struct tenure_call call = {.ns = queued->ask->call.ns,
                                     .owner = queued->ask->call.owner,
                                     .deadline_ms = min_u64(queued->deadline_ms, WITHDRAW_MS),
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (tenure_withdraw(queued->client, &call, &reply, nullptr) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    }
}
