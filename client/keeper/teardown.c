/* Held teardowns. Each has its own thread: there are few at a time, and one whose request hangs
 * must not delay another. After the claim only that thread writes the marker, so no refresh can
 * follow the release. */
#include "client/keeper/teardown.h"

#include <stdlib.h>
#include <string.h>

#include "client/keeper/outcome_map.h"
#include "client/keeper/release_until.h"
#include "client/keeper/teardown_claim.h"
#include "client/lease/lease_set.h"
#include "client/rpc/base/process.h"
#include "client/rpc/base/reply.h"
#include "client/rpc/base/sleeper.h"
#include "client/rpc/client.h"
#include "client/rpc/pooled_conn.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define RULE_ITEMS "must be one key"
/* A failed heartbeat of the teardown marker is retried within the TTL divided by this, as a keeper
 * retries a renewal. */
#define RETRY_PARTS 20u

struct tenure_teardown {
    /* A view of the caller's client (client_init_view()), which keeps one connection to itself from
     * the claim of the marker until its release. */
    struct tenure_client view;
    /* Identifies the process that runs the heartbeat thread (process_stamp()), to detect a fork. */
    uint64_t process;
    char *ns;
    char *key;
    char *owner;
    uint64_t ttl_ms;
    void (*on_end)(void *ctx); /* called by tenure_teardown_end(); may be NULL */
    void *on_end_ctx;
    pthread_t thread;
    struct sleeper sleeper;
    pthread_mutex_t lock; /* protects all the fields below */
    struct held_lease lease;
    uint64_t refresh_ns; /* when the latest heartbeat began */
    bool ending;
    /* The deadline for releasing the teardown marker. */
    uint64_t end_ns;
    /* The result of releasing the marker. The heartbeat thread sets it and `failure`; read them
     * after joining that thread. */
    enum tenure_error released;
    struct tenure_failure failure;
};

/* --- the marker's thread ---------------------------------------------------------------------- */

static struct tenure_call call_of(const struct tenure_teardown *teardown,
                                  const struct tenure_item *item)
{
    return (struct tenure_call){
        .ns = teardown->ns, .owner = teardown->owner, .items = item, .item_count = 1};
}

static void note(struct tenure_teardown *teardown, uint64_t number, uint64_t called_ns,
                 const struct tenure_outcome *given)
{
    struct outcome outcome;
    struct held_lease_answer answer;
    outcome_map_of(given, called_ns, teardown->ttl_ms, &outcome, &answer);
    answer.number = number;
    answer.owner = slice_text(teardown->owner);
    held_lease_answered(&teardown->lease, &answer);
}

/* Refreshes the marker, and returns the time of the next refresh. The caller holds the lock, which
 * is released during the request. */
static uint64_t refresh(struct tenure_teardown *teardown, uint64_t at_ns)
{
    const struct tenure_item item = {
        .key = teardown->key, .has_if_token = true, .if_token = teardown->lease.token};
    struct tenure_call call = call_of(teardown, &item);
    struct tenure_reply *reply = nullptr;
    uint64_t called_ns = tenure_now_ns();
    uint64_t number = held_lease_ask(&teardown->lease, called_ns, teardown->ttl_ms);
    uint64_t length_ms = min_u64(teardown->ttl_ms / 3, DEADLINE_MS_MAX);
    call.ttl_ms = teardown->ttl_ms;
    call.deadline_ms = max_u64(length_ms, DEADLINE_MS_MIN);
    call.cancel_fd = teardown->sleeper.timer_fd; /* tenure_teardown_end() sets it */
    teardown->refresh_ns = called_ns;
    sleeper_alarm(&teardown->sleeper, UINT64_MAX);
    pthread_mutex_unlock(&teardown->lock);
    enum tenure_error error = tenure_heartbeat(&teardown->view, &call, &reply, nullptr);
    pthread_mutex_lock(&teardown->lock);
    if (error == TENURE_ERROR_NONE) {
        note(teardown, number, called_ns, &reply->outcomes[0]);
    } else if (error == TENURE_ERROR_UNKNOWN) {
        held_lease_unknown(&teardown->lease, number);
    } else {
        held_lease_not_done(&teardown->lease, number);
    }
    tenure_reply_free(reply);
    uint64_t now_ns = tenure_now_ns();
    uint64_t next_ns = held_lease_renew_ns(&teardown->lease, max_u64(at_ns, now_ns));
    uint64_t pause_ns = min_u64(ms_to_ns(teardown->ttl_ms) / RETRY_PARTS, LEASE_SET_RETRY_NS_MAX);
    return error == TENURE_ERROR_NONE ? next_ns : min_u64(next_ns, now_ns + pause_ns);
}

static void release(struct tenure_teardown *teardown)
{
    const struct tenure_item item = {
        .key = teardown->key, .has_if_token = true, .if_token = teardown->lease.token};
    const struct tenure_call call = call_of(teardown, &item);
    struct tenure_reply *reply = nullptr;
    uint64_t end_ns = teardown->end_ns;
    held_lease_let_go(&teardown->lease);
    pthread_mutex_unlock(&teardown->lock);
    teardown->released = release_until(&teardown->view, &call, end_ns, &reply, &teardown->failure);
    pthread_mutex_lock(&teardown->lock);
    tenure_reply_free(reply);
}

static void *run(void *ctx)
{
    struct tenure_teardown *teardown = ctx;
    pthread_mutex_lock(&teardown->lock);
    uint64_t at_ns = held_lease_renew_ns(&teardown->lease, tenure_now_ns());
    while (!teardown->ending) {
        enum held_lease_state ignored;
        (void)held_lease_news(&teardown->lease, tenure_now_ns(), &ignored);
        if (tenure_now_ns() >= at_ns) {
            at_ns = refresh(teardown, at_ns);
            continue;
        }
        pthread_mutex_unlock(&teardown->lock);
        sleeper_wait(&teardown->sleeper, at_ns);
        pthread_mutex_lock(&teardown->lock);
    }
    release(teardown);
    pthread_mutex_unlock(&teardown->lock);
    return nullptr;
}

/* --- its beginning ---------------------------------------------------------------------------- */

static void free_all(struct tenure_teardown *teardown)
{
    pooled_conn_move(&teardown->view, teardown->view.parent);
    sleeper_deinit(&teardown->sleeper);
    (void)pthread_mutex_destroy(&teardown->lock);
    free(teardown->ns);
    free(teardown->key);
    free(teardown->owner);
    free(teardown);
}

static struct tenure_teardown *create(struct tenure_client *client, const struct tenure_call *call)
{
    struct tenure_teardown *teardown = xcalloc(1, sizeof *teardown);
    client_init_view(&teardown->view, client);
    teardown->process = process_stamp();
    teardown->ns = strdup(call->ns != nullptr ? call->ns : client->ns);
    teardown->key = strdup(call->items[0].key != nullptr ? call->items[0].key : "");
    teardown->owner = strdup(call->owner != nullptr ? call->owner : tenure_client_owner(client));
    CHECK(teardown->ns != nullptr && teardown->key != nullptr && teardown->owner != nullptr);
    teardown->ttl_ms = call->ttl_ms;
    (void)pthread_mutex_init(&teardown->lock, nullptr);
    held_lease_init(&teardown->lease);
    return teardown;
}

/* Returns true if the call's timeout, wait, TTL or identity length is out of range. They are
 * checked here because teardown_claim() rewrites arguments before the node sees them. */
static bool is_invalid(const struct tenure_client *client, const struct tenure_call *call)
{
    const struct tenure_item *item = &call->items[0];
    uint64_t deadline_ms = 0;
    return client_deadline(client, call->deadline_ms, &deadline_ms, nullptr) != TENURE_ERROR_NONE ||
           call->wait_ms > deadline_ms || call->ttl_ms < TTL_MS_MIN || call->ttl_ms > TTL_MS_MAX ||
           (item->identity != nullptr && item->identity_len > IDENTITY_LEN_MAX);
}

/* Starts the thread that refreshes the granted marker. If the thread cannot be created, releases
 * the marker and returns false. */
static bool hold_marker(struct tenure_teardown *teardown, const struct tenure_outcome *granted)
{
    uint64_t now_ns = tenure_now_ns();
    note(teardown, held_lease_ask(&teardown->lease, now_ns, teardown->ttl_ms), now_ns, granted);
    if (sleeper_thread(&teardown->thread, run, teardown)) {
        return true;
    }
    teardown->ending = true;
    teardown->end_ns = now_ns + ms_to_ns(teardown->view.deadline_ms);
    (void)run(teardown);
    return false;
}

enum tenure_error tenure_teardown_begin(struct tenure_client *client,
                                        const struct tenure_call *call,
                                        struct tenure_teardown **out_teardown,
                                        struct tenure_reply **out_reply,
                                        struct tenure_failure *out_failure)
{
    *out_teardown = nullptr;
    if (call->item_count != 1) {
        struct violation violation;
        violation_set_u64(&violation, "keys", call->item_count, RULE_ITEMS);
        return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
    }
    if (is_invalid(client, call)) {
        struct tenure_call refused = *call; /* tenure_claim() reports what is invalid */
        refused.destroy = true;
        return tenure_claim(client, &refused, out_reply, out_failure);
    }
    struct tenure_teardown *teardown = create(client, call);
    if (!sleeper_init(&teardown->sleeper)) {
        free_all(teardown);
        return failure_set(out_failure, STATUS_NO_MEMORY,
                           slice_text("cannot create a file descriptor"), nullptr);
    }
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum tenure_error error = teardown_claim(&teardown->view, call, &reply, &failure);
    bool granted = error == TENURE_ERROR_NONE && reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED;
    if (granted && !hold_marker(teardown, &reply->outcomes[0])) {
        tenure_reply_free(reply);
        granted = false;
        error =
            failure_set(&failure, STATUS_UNKNOWN, slice_text("cannot create a thread"), nullptr);
    }
    if (out_failure != nullptr) {
        *out_failure = failure;
    }
    if (error == TENURE_ERROR_NONE) {
        *out_reply = reply;
    }
    if (granted) {
        *out_teardown = teardown;
    } else {
        free_all(teardown);
    }
    return error;
}

/* --- and its end ------------------------------------------------------------------------------ */

void teardown_on_end(struct tenure_teardown *teardown, void (*on_end)(void *ctx), void *ctx)
{
    teardown->on_end = on_end;
    teardown->on_end_ctx = ctx;
}

bool tenure_teardown_holds(struct tenure_teardown *teardown)
{
    return tenure_teardown_until_ns(teardown) != 0;
}

uint64_t tenure_teardown_until_ns(struct tenure_teardown *teardown)
{
    if (teardown->process != process_stamp()) {
        return 0;
    }
    pthread_mutex_lock(&teardown->lock);
    bool holds = held_lease_believes(&teardown->lease, tenure_now_ns());
    uint64_t until_ns = holds ? held_lease_until_ns(&teardown->lease) : 0;
    pthread_mutex_unlock(&teardown->lock);
    return until_ns;
}

enum tenure_error tenure_teardown_end(struct tenure_teardown *teardown, uint64_t deadline_ms,
                                      struct tenure_failure *out_failure)
{
    if (teardown == nullptr || teardown->process != process_stamp()) {
        return TENURE_ERROR_NONE; /* a child has no marker */
    }
    uint64_t length_ms = deadline_ms != 0 ? deadline_ms : teardown->view.deadline_ms;
    pthread_mutex_lock(&teardown->lock);
    teardown->end_ns = tenure_now_ns() + ms_to_ns(min_u64(length_ms, DEADLINE_MS_MAX));
    teardown->ending = true;
    /* A heartbeat may last a minute. Cancel an overdue one, so that the release has time left. */
    uint64_t overdue_ns = teardown->refresh_ns + ms_to_ns(TENURE_DEADLINE_MS_DEFAULT);
    sleeper_alarm(&teardown->sleeper, min_u64(overdue_ns, teardown->end_ns));
    pthread_mutex_unlock(&teardown->lock);
    sleeper_wake(&teardown->sleeper);
    CHECK(pthread_join(teardown->thread, nullptr) == 0);
    enum tenure_error error = teardown->released;
    if (error != TENURE_ERROR_NONE && out_failure != nullptr) {
        *out_failure = teardown->failure;
    }
    if (teardown->on_end != nullptr) {
        teardown->on_end(teardown->on_end_ctx);
    }
    free_all(teardown);
    return error;
}
