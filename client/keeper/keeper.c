/* The keeper: runs the threads and the locking around the state machine in lease_set.h, and
 * implements acquiring. The lock is held only for decisions, never during a request or an event
 * callback. */
#include "client/keeper/keeper.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/keeper/kept_permits.h"
#include "client/keeper/outcome_map.h"
#include "client/keeper/partial_call.h"
#include "client/rpc/base/process.h"
#include "client/rpc/base/reply.h"
#include "client/rpc/client.h"
#include "client/rpc/pooled_conn.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

/* How often a waiting call polls its cancel_fd, since a condition variable cannot also wait for a
 * descriptor. */
#define CANCEL_NS    (50 * NS_PER_MS)
#define RULE_OURS    "must be the client's own"
#define RULE_DESTROY "must not be set: a teardown marker is no lease to be kept"
#define RULE_PROCESS "belongs to another process: a child inherits no lease"

/* Index of the notifier thread, which delivers events, among the keeper's threads. It is last, so
 * it can join the others. */
#define NOTIFIER_IDX (KEEPER_THREADS - 1u)

static void free_all(struct tenure_keeper *keeper);

/* --- the thread ------------------------------------------------------------------------------- */

void keeper_wake(struct tenure_keeper *keeper)
{
    sleeper_wake(&keeper->renewer_sleeper);
    sleeper_wake(&keeper->notifier_sleeper);
}

/* The size of struct tenure_event is part of the ABI, so the cause is stored after it. */
struct explained_event {
    struct tenure_event event;
    const char *cause;
    const char *taker;
};

const char *tenure_event_cause(const struct tenure_event *event, const char **out_taker)
{
    const struct explained_event *explained = (const struct explained_event *)event;
    if (out_taker != nullptr) {
        *out_taker = explained->taker;
    }
    return explained->cause;
}

/* Delivers an event to the application. The caller holds the lock, which is released during the
 * callback. */
static void notify(struct tenure_keeper *keeper, const struct lease_set_event *news)
{
    struct buf id; /* a copy, since the entry may be freed during the callback */
    buf_init(&id, news->entry->id.len);
    buf_append(&id, news->entry->id.base, news->entry->id.len);
    const struct lease_set_entry *entry = news->entry;
    bool has_ended = news->state == HELD_LEASE_STATE_LOST && entry->deadline_cause == nullptr &&
                     entry->ended_token == news->token;
    char *taker = has_ended && entry->taker != nullptr ? strdup(entry->taker) : nullptr;
    const struct tenure_event event = {
        .kind = news->state == HELD_LEASE_STATE_SAFE       ? TENURE_EVENT_SAFE
                : news->state == HELD_LEASE_STATE_JEOPARDY ? TENURE_EVENT_JEOPARDY
                                                           : TENURE_EVENT_LOST,
        .final = news->is_final,
        .verdict = {.ns = (const char *)id.base,
                    .key = (const char *)id.base + news->entry->ns.len + 1,
                    .token = news->token,
                    .epoch = news->epoch},
        .present_token = news->present_token,
    };
    const struct explained_event explained = {
        event, has_ended ? entry->end_cause : entry->deadline_cause, taker};
    keeper_unlock(keeper);
    keeper->options.on_event(keeper->options.ctx, &explained.event);
    free(taker);
    buf_deinit(&id);
    keeper_lock_first(keeper);
}

/* Records that the calling thread is ending, and releases the lock, which the caller holds. */
static void end_thread(struct tenure_keeper *keeper)
{
    keeper->threads--;
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
}

static void *run_notifier(void *ctx)
{
    struct tenure_keeper *keeper = ctx;
    keeper_lock_first(keeper);
    while (!keeper->stopping) {
        struct lease_set_event news;
        if (lease_set_news(&keeper->lease_set, tenure_now_ns(), &news)) {
            if (keeper->options.on_event != nullptr) {
                notify(keeper, &news);
            } else if (news.is_final && news.entry->acquires == 0) {
                /* Without a callback, the application will never drop the entry. */
                struct lease_set_entry *entry =
                    lease_set_drop(&keeper->lease_set, news.entry->ns, news.entry->key, news.epoch);
                lease_set_dropped(&keeper->lease_set, entry);
            }
            continue;
        }
        uint64_t at_ns = lease_set_news_ns(&keeper->lease_set);
        keeper_unlock(keeper);
        sleeper_wait(&keeper->notifier_sleeper, at_ns);
        keeper_lock_first(keeper);
    }
    bool abandoned = keeper->abandoned;
    end_thread(keeper);
    if (abandoned) {
        free_all(keeper);
    }
    return nullptr;
}

static void *run_renewer(void *ctx)
{
    struct tenure_keeper *keeper = ctx;
    keeper_lock_first(keeper);
    keeper_renew(keeper);
    end_thread(keeper);
    return nullptr;
}

static void *run_watcher(void *ctx)
{
    struct tenure_keeper *keeper = ctx;
    keeper_lock_first(keeper);
    keeper_watch(keeper);
    end_thread(keeper);
    return nullptr;
}

/* --- life ------------------------------------------------------------------------------------- */

static void free_all(struct tenure_keeper *keeper)
{
    sleeper_deinit(&keeper->renewer_sleeper);
    sleeper_deinit(&keeper->notifier_sleeper);
    sleeper_deinit(&keeper->watcher_sleeper);
    lease_set_deinit(&keeper->lease_set);
    (void)pthread_cond_destroy(&keeper->changed);
    (void)pthread_mutex_destroy(&keeper->lock);
    (void)pthread_mutex_destroy(&keeper->gate);
    (void)pthread_mutex_destroy(&keeper->door);
    free(keeper->due);
    free(keeper);
}

static void stop(struct tenure_keeper *keeper)
{
    keeper_lock(keeper);
    keeper->stopping = true;
    keeper_unlock(keeper);
    keeper_wake(keeper);
    sleeper_wake(&keeper->watcher_sleeper);
}

static bool in_listener(const struct tenure_keeper *keeper)
{
    return keeper->thread_count > NOTIFIER_IDX &&
           pthread_equal(pthread_self(), keeper->thread[NOTIFIER_IDX]) != 0;
}

/* Stops the keeper and joins its first `count` threads. */
static void stop_and_join(struct tenure_keeper *keeper, unsigned count)
{
    stop(keeper);
    for (unsigned i = 0; i < count; i++) {
        CHECK(pthread_join(keeper->thread[i], nullptr) == 0);
    }
    pooled_conn_move(&keeper->renewals, keeper->client);
}

/* Converts a CLOCK_BOOTTIME instant to the time that the condition variable takes. */
static struct timespec condition_time(uint64_t at_ns)
{
    return monotonic_after(sub_or_zero_u64(at_ns, tenure_now_ns()));
}

bool keeper_stop(struct tenure_keeper *keeper, uint64_t end_ns)
{
    stop(keeper);
    keeper_lock(keeper);
    unsigned own = in_listener(keeper) ? 1 : 0;
    while (keeper->threads > own && tenure_now_ns() < end_ns) {
        const struct timespec until = condition_time(end_ns);
        (void)pthread_cond_timedwait(&keeper->changed, &keeper->lock, &until);
    }
    bool stopped = keeper->threads == own;
    keeper_unlock(keeper);
    pooled_conn_move(&keeper->renewals, keeper->client);
    return stopped;
}

enum tenure_error keeper_time_of(const struct tenure_keeper *keeper, const struct tenure_call *call,
                                 struct keeper_time *out_time, struct tenure_failure *out_failure)
{
    uint64_t length_ms = 0;
    enum tenure_error error =
        client_deadline(keeper->client, call->deadline_ms, &length_ms, out_failure);
    if (error == TENURE_ERROR_NONE) {
        *out_time = (struct keeper_time){.length_ms = length_ms,
                                         .end_ns = tenure_now_ns() + ms_to_ns(length_ms),
                                         .cancel_fd = call->cancel_fd};
    }
    return error;
}

bool keeper_wait(struct tenure_keeper *keeper, const struct keeper_time *time)
{
    const struct io *io = io_system();
    uint64_t now_ns = tenure_now_ns();
    if (now_ns >= time->end_ns ||
        (time->cancel_fd > 0 &&
         io->await(io->ctx, -1, time->cancel_fd, now_ns) == IO_EVENT_CANCELLED)) {
        return false;
    }
    const struct timespec until = condition_time(
        time->cancel_fd > 0 ? min_u64(now_ns + CANCEL_NS, time->end_ns) : time->end_ns);
    (void)pthread_cond_timedwait(&keeper->changed, &keeper->lock, &until);
    return true;
}

struct tenure_call keeper_remaining_call(const struct tenure_call *call,
                                         const struct keeper_time *time)
{
    struct tenure_call rest = *call;
    uint64_t left_ms = sub_or_zero_u64(time->end_ns, tenure_now_ns()) / NS_PER_MS;
    rest.deadline_ms = max_u64(left_ms, DEADLINE_MS_MIN);
    if (call->wait_ms <= time->length_ms) { /* otherwise leave it, so that it is INVALID */
        rest.wait_ms = min_u64(call->wait_ms, rest.deadline_ms);
    }
    return rest;
}

int keeper_defer_cancel(void)
{
    int state = 0;
    (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &state);
    return state;
}

void keeper_allow_cancel(int state)
{
    (void)pthread_setcancelstate(state, &state);
}

static void init_condition(pthread_cond_t *condition)
{
    pthread_condattr_t attributes;
    (void)pthread_condattr_init(&attributes);
    CHECK(pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC) == 0);
    (void)pthread_cond_init(condition, &attributes);
    (void)pthread_condattr_destroy(&attributes);
}

/* Creates a keeper that runs the first `thread_count` of its threads. */
static enum tenure_error create_keeper(struct tenure_client *client,
                                       const struct tenure_keeper_options *options,
                                       unsigned thread_count, struct tenure_keeper **out_keeper,
                                       struct tenure_failure *out_failure)
{
    static void *(*const runs[KEEPER_THREADS])(void *ctx) = {run_renewer, run_watcher,
                                                             run_notifier};
    struct tenure_keeper *keeper = calloc(1, sizeof *keeper);
    if (keeper == nullptr) {
        return failure_set(out_failure, STATUS_NO_MEMORY, (struct slice){0}, nullptr);
    }
    keeper->client = client;
    client_init_view(&keeper->renewals, client);
    keeper->options = options != nullptr ? *options : (struct tenure_keeper_options){0};
    keeper->process = process_stamp();
    (void)pthread_mutex_init(&keeper->lock, nullptr);
    (void)pthread_mutex_init(&keeper->gate, nullptr);
    (void)pthread_mutex_init(&keeper->door, nullptr);
    init_condition(&keeper->changed);
    lease_set_init(&keeper->lease_set);
    keeper->thread_count = thread_count;
    keeper->threads = thread_count;
    keeper->due = xcalloc(LEASE_SET_BATCH_MAX, sizeof *keeper->due);
    bool files = sleeper_init(&keeper->renewer_sleeper);
    files = sleeper_init(&keeper->notifier_sleeper) && files;
    files = sleeper_init(&keeper->watcher_sleeper) && files;
    unsigned count = 0;
    while (files && count < thread_count &&
           sleeper_thread(&keeper->thread[count], runs[count], keeper)) {
        count++;
    }
    if (count < thread_count) {
        stop_and_join(keeper, count);
        free_all(keeper);
        return failure_set(out_failure, STATUS_NO_MEMORY,
                           slice_text("cannot create a thread or a file descriptor"), nullptr);
    }
    *out_keeper = keeper;
    return TENURE_ERROR_NONE;
}

enum tenure_error tenure_keeper_create(struct tenure_client *client,
                                       const struct tenure_keeper_options *options,
                                       struct tenure_keeper **out_keeper,
                                       struct tenure_failure *out_failure)
{
    return create_keeper(client, options, KEEPER_THREADS, out_keeper, out_failure);
}

enum tenure_error keeper_create_for_locks(struct tenure_client *client,
                                          struct tenure_keeper **out_keeper,
                                          struct tenure_failure *out_failure)
{
    return create_keeper(client, nullptr, 1, out_keeper, out_failure);
}

/* Stops the keeper's threads and frees the keeper. Does nothing in a forked child, where the lock
 * may be held by a thread that does not exist. */
void tenure_keeper_destroy(struct tenure_keeper *keeper)
{
    if (keeper == nullptr || keeper->process != process_stamp()) {
        return;
    }
    if (in_listener(keeper)) {
        stop_and_join(keeper, NOTIFIER_IDX);
        CHECK(pthread_detach(pthread_self()) == 0);
        keeper->abandoned = true;
        return;
    }
    stop_and_join(keeper, keeper->thread_count);
    free_all(keeper);
}

struct slice keeper_namespace(const struct tenure_keeper *keeper, const char *ns)
{
    return slice_text(ns != nullptr ? ns : keeper->client->ns);
}

static struct slice key_of(const struct tenure_item *item)
{
    return slice_text(item->key != nullptr ? item->key : "");
}

/* --- acquiring -------------------------------------------------------------------------------- */

static enum tenure_error refuse_keeper_call(struct tenure_failure *out_failure, const char *field,
                                            const char *value, const char *rule)
{
    struct violation violation;
    violation_set(&violation, field, slice_text(value), rule);
    return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
}

enum tenure_error keeper_check(struct tenure_keeper *keeper, const struct tenure_call *call,
                               struct tenure_failure *out_failure)
{
    if (keeper->process != process_stamp()) {
        return refuse_keeper_call(out_failure, "keeper", "", RULE_PROCESS);
    }
    if (call->owner != nullptr && strcmp(call->owner, tenure_client_owner(keeper->client)) != 0) {
        return refuse_keeper_call(out_failure, "owner", call->owner, RULE_OURS);
    }
    return call->destroy ? refuse_keeper_call(out_failure, "destroy", "true", RULE_DESTROY)
                         : TENURE_ERROR_NONE;
}

/* The state of one key during a take or claim through the keeper. */
struct keeper_part {
    struct lease_set_entry *entry;
    uint64_t number;
    uint64_t sent_ns;
};

static struct keeper_part *make_parts(const struct tenure_call *call)
{
    struct keeper_part *parts = xcalloc(call->item_count + 1, sizeof *parts);
    return parts;
}

static bool *make_reserved(const struct tenure_call *call)
{
    bool *reserved = xcalloc(call->item_count + 1, sizeof *reserved);
    return reserved;
}

static bool any_waits(const struct tenure_keeper *keeper, const struct tenure_call *call)
{
    for (size_t i = 0; i < call->item_count; i++) {
        if (lease_set_admission(&keeper->lease_set, keeper_namespace(keeper, call->ns),
                                key_of(&call->items[i])) == LEASE_SET_ADMISSION_WAIT) {
            return true;
        }
    }
    return false;
}

/* Prepares a take or claim: waits until no release, drop or idle check is running on any of its
 * keys, then registers all keys in the lease set at once, since holding some while waiting for
 * others could deadlock. A key that is reserved for a teardown is flagged in `out_reserved` and
 * gets no entry in `parts`. Returns false, with nothing registered, if the deadline passes
 * first. */
static bool begin(struct tenure_keeper *keeper, const struct tenure_call *call,
                  const struct keeper_time *time, struct keeper_part *parts, bool *out_reserved)
{
    keeper_lock(keeper);
    bool waits = any_waits(keeper, call);
    while (waits && keeper_wait(keeper, time)) {
        waits = any_waits(keeper, call);
    }
    bool shortens = false;
    for (size_t i = 0; !waits && i < call->item_count; i++) {
        const struct lease_set_request request = {.ns = keeper_namespace(keeper, call->ns),
                                                  .key = key_of(&call->items[i]),
                                                  .sent_ns = tenure_now_ns(),
                                                  .ttl_ms = call->ttl_ms};
        out_reserved[i] = lease_set_admission(&keeper->lease_set, request.ns, request.key) ==
                          LEASE_SET_ADMISSION_RESERVED;
        if (!out_reserved[i]) {
            parts[i].sent_ns = request.sent_ns;
            parts[i].entry = lease_set_acquire(&keeper->lease_set, &request, &parts[i].number);
            shortens = shortens || call->ttl_ms < parts[i].entry->lease.ttl_ms;
        }
    }
    keeper_unlock(keeper);
    if (shortens) { /* the lease's deadline and its next renewal may have come closer */
        keeper_wake(keeper);
    }
    return !waits;
}

static struct slice optional_bytes(const void *bytes, size_t len)
{
    return bytes != nullptr ? slice_from(bytes, len) : (struct slice){0};
}

/* Records the result of a take or claim in the keeper's set of leases. `reply` is NULL after an
 * error, and `unknown` is true if the request may have taken effect anyway. */
static void finish(struct tenure_keeper *keeper, const struct tenure_permit_call *ask,
                   const struct keeper_part *parts, const struct tenure_reply *reply, bool unknown)
{
    const struct tenure_call *call = &ask->call;
    struct buf permits =
        kept_permits_encode(ask->permits, reply != nullptr ? ask->permit_count : 0);
    struct slice owner = slice_text(tenure_client_owner(keeper->client));
    keeper_lock(keeper);
    uint64_t now_ns = tenure_now_ns();
    for (size_t i = 0; i < call->item_count; i++) {
        const struct tenure_item *item = &call->items[i];
        struct outcome outcome;
        struct held_lease_answer answer;
        if (parts[i].entry == nullptr) {
            continue;
        }
        if (reply == nullptr) {
            lease_set_not_acquired(&keeper->lease_set, parts[i].entry, parts[i].number, unknown,
                                   now_ns);
            continue;
        }
        outcome_map_of(&reply->outcomes[i], parts[i].sent_ns, call->ttl_ms, &outcome, &answer);
        answer.number = parts[i].number;
        answer.owner = owner;
        const struct lease_set_attached attached = {
            .meta = optional_bytes(item->meta, item->meta_len),
            .identity = optional_bytes(item->identity, item->identity_len),
            .permits = optional_bytes(permits.base, permits.len),
            .never_reestablish = ask->never_reestablish,
        };
        lease_set_acquired(&keeper->lease_set, parts[i].entry, &answer, &attached, now_ns);
    }
    if (!keeper->watches) {
        sleeper_wake(&keeper->watcher_sleeper);
    }
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
    keeper_wake(keeper);
    buf_deinit(&permits);
}

static enum tenure_error acquire(struct tenure_keeper *keeper, permit_call_fn verb,
                                 const struct tenure_permit_call *ask,
                                 struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure)
{
    const struct tenure_call *call = &ask->call;
    size_t count_max = verb == tenure_claim_permits && ask->permit_count == 0 ? KEYS_MAX : 1;
    struct keeper_time time = {0};
    enum tenure_error error = keeper_check(keeper, call, out_failure);
    if (error == TENURE_ERROR_NONE) {
        error = keeper_time_of(keeper, call, &time, out_failure);
    }
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    if (call->ttl_ms < TTL_MS_MIN || call->ttl_ms > TTL_MS_MAX || call->item_count > count_max) {
        return verb(keeper->client, ask, out_reply, out_failure); /* reports the error */
    }
    struct keeper_part *parts = make_parts(call);
    bool *reserved = make_reserved(call);
    int cancel_state = keeper_defer_cancel();
    if (begin(keeper, call, &time, parts, reserved)) {
        struct tenure_call rest = keeper_remaining_call(call, &time);
        if (verb == tenure_acquire) { /* its deadline counts from the end of its wait */
            rest.wait_ms = call->wait_ms;
        }
        struct tenure_client view;
        client_init_view(&view, keeper->client);
        const struct partial_call partial = {.client = &view,
                                             .ask = verb,
                                             .options = ask,
                                             .call = &rest,
                                             .reserved = reserved,
                                             .refusal = TENURE_OUTCOME_TEARDOWN};
        error = partial_call_ask(&partial, out_reply, out_failure);
        /* The node has answered on this connection, so renewals can rely on it. */
        pooled_conn_move(&view, error == TENURE_ERROR_NONE ? &keeper->renewals : keeper->client);
        finish(keeper, ask, parts, error == TENURE_ERROR_NONE ? *out_reply : nullptr,
               error == TENURE_ERROR_UNKNOWN);
    } else {
        error = failure_set(out_failure, STATUS_DEADLINE, (struct slice){0}, nullptr);
    }
    free(reserved);
    free(parts);
    keeper_allow_cancel(cancel_state);
    return error;
}

enum tenure_error tenure_keeper_take(struct tenure_keeper *keeper, const struct tenure_call *call,
                                     struct tenure_reply **out_reply,
                                     struct tenure_failure *out_failure)
{
    const struct tenure_permit_call ask = {.call = *call};
    return acquire(keeper, tenure_take_permits, &ask, out_reply, out_failure);
}

enum tenure_error tenure_keeper_claim(struct tenure_keeper *keeper, const struct tenure_call *call,
                                      struct tenure_reply **out_reply,
                                      struct tenure_failure *out_failure)
{
    const struct tenure_permit_call ask = {.call = *call};
    return acquire(keeper, tenure_claim_permits, &ask, out_reply, out_failure);
}

#define KEEPER_PERMIT_CALL(name)                                                                   \
    enum tenure_error tenure_keeper_##name(                                                        \
        struct tenure_keeper *keeper, const struct tenure_permit_call *ask,                        \
        struct tenure_reply **out_reply, struct tenure_failure *out_failure)                       \
    {                                                                                              \
        return acquire(keeper, tenure_##name, ask, out_reply, out_failure);                        \
    }

KEEPER_PERMIT_CALL(acquire)
KEEPER_PERMIT_CALL(take_permits)
KEEPER_PERMIT_CALL(claim_permits)

/* --- asking ----------------------------------------------------------------------------------- */

bool tenure_keeper_holds(struct tenure_keeper *keeper, const char *ns, const char *key)
{
    return tenure_keeper_until_ns(keeper, ns, key) != 0;
}

uint64_t tenure_keeper_until_ns(struct tenure_keeper *keeper, const char *ns, const char *key)
{
    if (keeper->process != process_stamp()) {
        return 0;
    }
    keeper_lock(keeper);
    const struct lease_set_entry *entry =
        lease_set_find(&keeper->lease_set, keeper_namespace(keeper, ns), slice_text(key));
    bool holds = entry != nullptr && lease_set_believes(entry, tenure_now_ns());
    uint64_t until_ns = holds ? held_lease_until_ns(&entry->lease) : 0;
    keeper_unlock(keeper);
    return until_ns;
}

bool tenure_keeper_drop(struct tenure_keeper *keeper, const struct tenure_verdict *verdict,
                        void (*drop)(void *ctx), void *ctx)
{
    if (keeper->process != process_stamp()) {
        return false;
    }
    keeper_lock(keeper);
    struct lease_set_entry *entry = lease_set_drop(&keeper->lease_set, slice_text(verdict->ns),
                                                   slice_text(verdict->key), verdict->epoch);
    keeper_unlock(keeper);
    if (entry == nullptr) {
        return false;
    }
    drop(ctx);
    keeper_lock(keeper);
    lease_set_dropped(&keeper->lease_set, entry);
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
    return true;
}
