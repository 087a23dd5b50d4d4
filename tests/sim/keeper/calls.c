/* See calls.h. */
#include "tests/sim/keeper/calls.h"

#include <stdlib.h>

#include "client/rpc/base/reply.h"
#include "client/rpc/pipeline.h"
#include "fsm/base/alloc.h"
#include "tests/sim/keeper/threads.h"

#define PASS_CALLS  (2 * HISTORY_KEYS) /* a renewal and the release of a leftover for each key */
#define MESSAGE_LEN 64u                /* room for the strings of a reply */

/* One call that is under way. */
struct flight {
    const struct tenure_call *call;
    struct write writes[HISTORY_KEYS];
    bool has_ended[HISTORY_KEYS];
    size_t open_count;
};

struct tenure_watch {
    bool can_be_cancelled;
    struct tenure_change change;
};

static struct promises *promises;
static struct service *service;
static struct history *history;

void calls_init(struct promises *observer)
{
    promises = observer;
    service = observer->service;
    history = service->history;
}

/* --- writes ----------------------------------------------------------------------------------- */

static void send_call(struct flight *flight, enum op_kind kind, const struct tenure_call *call)
{
    CHECK(call->item_count > 0 && call->item_count <= HISTORY_KEYS);
    *flight = (struct flight){.call = call, .open_count = call->item_count};
    for (size_t i = 0; i < call->item_count; i++) {
        const struct tenure_item *item = &call->items[i];
        struct write *write = &flight->writes[i];
        write->kind = kind;
        write->ask = (struct ask){.key = key_name(key_number(slice_text(item->key))),
                                  .ttl_ms = call->ttl_ms,
                                  .destroy = call->destroy,
                                  .adopt = call->adopt,
                                  .grace_ms = call->grace_ms,
                                  .reestablish = call->reestablish,
                                  .guarded = item->has_if_token,
                                  .if_token = item->if_token};
        if (item->identity != nullptr) {
            memcpy(write->identity, item->identity, item->identity_len);
        }
        service_send(service, write);
    }
}

/* Moves one write on, or gives up all. Returns true if the call has ended. */
static bool advance(struct flight *flight, bool gives_up)
{
    size_t count = flight->call->item_count;
    for (size_t i = 0, first = history_draw(history, HISTORY_KEYS); i < count; i++) {
        size_t idx = (first + i) % count;
        if (flight->has_ended[idx]) {
            continue;
        }
        if (gives_up) {
            service_give_up(service, &flight->writes[idx]);
        } else if (!service_advance(service, &flight->writes[idx])) {
            break;
        }
        flight->has_ended[idx] = true;
        flight->open_count--;
    }
    return flight->open_count == 0;
}

/* A failure that all keys share comes as the call's error, or sometimes as their outcomes. */
static enum tenure_error end_call(const struct flight *flight, struct tenure_reply **out_reply,
                                  struct tenure_failure *out_failure)
{
    const struct write *first = &flight->writes[0];
    enum outcome_kind kind = first->answer.outcome.kind;
    bool is_error = kind == OUTCOME_KIND_UNKNOWN || kind == OUTCOME_KIND_UNAVAILABLE;
    uint32_t count = (uint32_t)flight->call->item_count;
    struct keyed_outcome outcomes[HISTORY_KEYS];
    struct key_item keys[HISTORY_KEYS];
    for (uint32_t i = 0; i < count; i++) {
        outcomes[i] = flight->writes[i].answer;
        keys[i] = (struct key_item){.key = slice_text(flight->writes[i].ask.key)};
        is_error = is_error && outcomes[i].outcome.kind == kind;
    }
    if (is_error && history_draw(history, 4) != 0) {
        enum status status = kind == OUTCOME_KIND_UNKNOWN ? STATUS_UNKNOWN : STATUS_DEADLINE;
        return failure_set(out_failure, status, (struct slice){0}, nullptr);
    }
    /* A claim of one key stands for a call that waits at the node, so its TTL counts from later. */
    bool has_waited = first->kind == OP_KIND_CLAIM && count == 1 && kind == OUTCOME_KIND_GRANTED;
    const struct proto_reply reply = {.outcomes = outcomes,
                                      .outcome_count = count,
                                      .waited_ms =
                                          has_waited ? first->executed_ms - first->sent_ms : 0};
    const struct proto_request request = {
        .op = {.ttl_ms = flight->call->ttl_ms, .keys = keys, .key_count = count}};
    *out_reply = reply_create(&(struct reply_source){.reply = &reply,
                                                     .message_len = MESSAGE_LEN,
                                                     .request = &request,
                                                     .sent_ns = ms_to_ns(first->sent_ms)});
    if (out_failure != nullptr) {
        *out_failure = (struct tenure_failure){.error = TENURE_ERROR_NONE};
    }
    return TENURE_ERROR_NONE;
}

static enum tenure_error make_call(enum op_kind kind, const struct tenure_call *call,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure)
{
    struct flight flight;
    send_call(&flight, kind, call);
    promises_on_call(promises);
    do {
        threads_yield();
    } while (!advance(&flight, false));
    return end_call(&flight, out_reply, out_failure);
}

#define STAND_IN(name, type, kind, call)                                                           \
    enum tenure_error name(struct tenure_client *, const struct type *ask,                         \
                           struct tenure_reply **out_reply, struct tenure_failure *out_failure)    \
    {                                                                                              \
        return make_call(kind, call, out_reply, out_failure);                                      \
    }

STAND_IN(tenure_take_permits, tenure_permit_call, OP_KIND_TAKE, &ask->call)
STAND_IN(tenure_claim_permits, tenure_permit_call, OP_KIND_CLAIM, &ask->call)
STAND_IN(tenure_acquire, tenure_permit_call, OP_KIND_CLAIM, &ask->call)
STAND_IN(tenure_claim, tenure_call, OP_KIND_CLAIM, ask)
STAND_IN(tenure_heartbeat, tenure_call, OP_KIND_HEARTBEAT, ask)
STAND_IN(tenure_release, tenure_call, OP_KIND_RELEASE, ask)

/* --- the renewer's pass ----------------------------------------------------------------------- */

/* One step of a call of the pass. Returns true if the call has ended. */
static bool advance_in_pass(struct flight *flight, const struct pipeline_call *call, size_t idx)
{
    if (advance(flight, false)) {
        return true;
    }
    if (call->overtime_ms == 0 || !history_fails(history)) {
        return false;
    }
    NOTE(history, "#%u is overdue", flight->writes[0].id);
    bool is_needed = call->on_overdue(call->ctx, idx);
    promises_on_overdue(promises, &call->call);
    return !is_needed && advance(flight, true);
}

void pipeline_run(struct tenure_client *, const struct pipeline_call *calls, size_t count,
                  pipeline_done_cb cb, void *ctx)
{
    struct flight flights[PASS_CALLS];
    CHECK(count <= PASS_CALLS);
    for (size_t i = 0; i < count; i++) {
        bool renews = calls[i].method == PROTO_METHOD_RENEW;
        send_call(&flights[i], renews ? OP_KIND_RENEW : OP_KIND_RELEASE, &calls[i].call);
        for (size_t k = 0; k < calls[i].call.item_count; k++) {
            const struct tenure_item *item = &calls[i].call.items[k];
            history_require(history, item->has_if_token && item->if_token != 0,
                            key_number(slice_text(item->key)), "the renewer names no token");
            if (renews) {
                promises_on_renewal(promises, &calls[i], item);
            }
        }
    }
    threads_yield();
    for (size_t open_count = count; open_count > 0; threads_yield()) {
        size_t idx = history_draw(history, (unsigned)count);
        while (flights[idx].open_count == 0) {
            idx = (idx + 1) % count;
        }
        if (advance_in_pass(&flights[idx], &calls[idx], idx)) {
            struct tenure_reply *reply = nullptr;
            enum tenure_error error = end_call(&flights[idx], &reply, nullptr);
            size_t item_count = calls[idx].call.item_count;
            cb(ctx, idx, error, reply);
            for (size_t k = 0; calls[idx].method == PROTO_METHOD_RENEW && k < item_count; k++) {
                promises_on_renewed(promises, &flights[idx].writes[k]);
            }
            tenure_reply_free(reply);
            open_count--;
        }
    }
}

/* --- the watch -------------------------------------------------------------------------------- */

enum tenure_error tenure_watch_create(struct tenure_client *,
                                      const struct tenure_watch_options *options,
                                      struct tenure_watch **out_watch, struct tenure_failure *)
{
    *out_watch = xcalloc(1, sizeof **out_watch);
    (*out_watch)->can_be_cancelled = options->cancel_fd > 0;
    service->has_missed_changes = true; /* the first change is LIST_AGAIN */
    return TENURE_ERROR_NONE;
}

static bool has_next(const void *ctx)
{
    const struct tenure_watch *watch = ctx;
    return service_has_change(service) ||
           (watch->can_be_cancelled && threads_is_woken(&promises->keeper->watcher_sleeper));
}

enum tenure_error tenure_watch_next(struct tenure_watch *watch, uint64_t deadline_ms,
                                    const struct tenure_change **out_change,
                                    struct tenure_failure *)
{
    struct change change;
    threads_wait(has_next, watch, tenure_now_ns() + ms_to_ns(deadline_ms));
    *out_change = nullptr;
    if (service_next_change(service, &change)) {
        watch->change = (struct tenure_change){.kind = (enum tenure_change_kind)change.kind,
                                               .ns = (const char *)change.ns.base,
                                               .key = (const char *)change.key.base,
                                               .owner = (const char *)change.owner.base,
                                               .token = change.token,
                                               .index = change.position.index,
                                               .place = change.position.place};
        NOTE(history, "the watch reports: %s, token %" PRIu64,
             tenure_change_name(watch->change.kind), change.token);
        *out_change = &watch->change;
    }
    return TENURE_ERROR_NONE;
}

void tenure_watch_destroy(struct tenure_watch *watch)
{
    free(watch);
}
