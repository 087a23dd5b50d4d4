/* The public locks. A lock is a lease under an owner that it has borrowed from its client's set
 * (lock_set.h), so the cluster itself keeps the client's threads apart. The caller's thread
 * acquires and releases the lease, and the set's keeper renews it in between (kept_lock.h).
 *
 * A read lock, or a place in a semaphore, is a lease on a key that is named like its owner, with a
 * permit on the caller's key. */
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/keeper/keeper.h"
#include "client/keeper/kept_lock.h"
#include "client/keeper/release_until.h"
#include "client/lock/lock_set.h"
#include "client/rpc/base/process.h"
#include "client/rpc/base/reply.h"
#include "client/rpc/pooled_conn.h"
#include "fsm/base/alloc.h"

#define TTL_MS_DEFAULT 30000u
/* How long a limited wait allows for its last answer, and for undoing a grant that it has missed.
 */
#define OVERTIME_MS 1000u
/* A grant is late if less than its TTL divided by this is left, as when its request had to wait for
 * a leader. The lock is then acquired again. */
#define LATE_PARTS 10u
/* More late grants than this mean that the TTL is too short for this cluster. */
#define LATE_GRANTS_MAX 3u
/* The longest owner name of a client that leaves room for what lock_set.h appends. */
#define CLIENT_OWNER_LEN_MAX 200u

struct tenure_lock {
    struct lock_member member;
    uint64_t process; /* the process_stamp() of its holder */
    struct lease_set_entry *entry;
    uint64_t token;
    bool has_permit;
    /* True if a request of the lock's owner has gone unanswered, and might still take effect. */
    bool is_in_doubt;
    char key[]; /* the caller's key */
};

/* The state of one tenure_lock_acquire(). */
struct lock_request {
    struct tenure_lock *lock;
    struct tenure_lock_options options; /* with the defaults filled in */
    struct tenure_client view;
    uint64_t began_ns;
    struct tenure_failure failure;
};

static enum tenure_error check_arguments(const struct tenure_client *client, const char *key,
                                         const struct tenure_lock_options *options,
                                         struct tenure_failure *out_failure);
static bool obtain(struct lock_request *request);
static uint64_t wait_left_ms(const struct lock_request *request);
static bool is_cancelled(const struct lock_request *request);
static struct tenure_reply *ask_for_lease(struct lock_request *request, uint64_t wait_ms);
static void on_retry(void *ctx, const struct tenure_failure *failure);
static bool keep_if_timely(struct lock_request *request, const struct tenure_outcome *granted);
static void report_refusal(struct lock_request *request, const struct tenure_outcome *outcome);
static void undo_grant(struct lock_request *request);
static const char *lease_key(const struct tenure_lock *lock);
static void release_lease(struct tenure_lock *lock, struct tenure_failure *out_failure);
[[gnu::format(printf, 4, 5)]] static void fail_as(struct tenure_failure *out_failure,
                                                  enum tenure_error error, const char *status,
                                                  const char *format, ...);

enum tenure_error tenure_lock_acquire(struct tenure_client *client, const char *key,
                                      const struct tenure_lock_options *options,
                                      struct tenure_lock **out_lock,
                                      struct tenure_failure *out_failure)
{
    *out_lock = nullptr;
    struct lock_request request = {.began_ns = tenure_now_ns()};
    request.options = options != nullptr ? *options : (struct tenure_lock_options){0};
    request.options.ttl_ms = request.options.ttl_ms != 0 ? request.options.ttl_ms : TTL_MS_DEFAULT;
    enum tenure_error error = check_arguments(client, key, &request.options, out_failure);
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    if (request.options.wait_ms == 0 && !request.options.no_wait) {
        request.options.wait_ms = TENURE_WAIT_FOREVER;
    }
    int cancel_state = keeper_defer_cancel();
    struct tenure_lock *lock = xcalloc(1, sizeof *lock + strlen(key) + 1);
    memcpy(lock->key, key, strlen(key));
    lock->process = process_stamp();
    lock->has_permit = request.options.shared || request.options.limit != 0;
    request.lock = lock;
    if (lock_set_join(client, &lock->member, &request.failure) == TENURE_ERROR_NONE) {
        client_init_view(&request.view, client);
        if (obtain(&request)) {
            *out_lock = lock;
        } else {
            undo_grant(&request);
            pooled_conn_move(&request.view, client);
            /* A wait may have left a ticket, which the owner's next lock would continue. */
            lock_set_leave(&lock->member, !lock->is_in_doubt && request.options.no_wait);
        }
    }
    if (*out_lock == nullptr) {
        free(lock);
    }
    keeper_allow_cancel(cancel_state);
    CHECK((*out_lock != nullptr) == (request.failure.error == TENURE_ERROR_NONE));
    if (out_failure != nullptr) {
        *out_failure = request.failure;
    }
    return request.failure.error;
}

bool tenure_lock_holds(const struct tenure_lock *lock)
{
    return lock != nullptr && lock->process == process_stamp() &&
           kept_lock_holds(lock->member.keeper, lock->entry);
}

uint64_t tenure_lock_token(const struct tenure_lock *lock)
{
    return lock != nullptr ? lock->token : 0;
}

enum tenure_error tenure_lock_release(struct tenure_lock *lock, struct tenure_failure *out_failure)
{
    struct tenure_failure failure = {.error = TENURE_ERROR_NONE};
    if (lock != nullptr && lock->process == process_stamp()) {
        int cancel_state = keeper_defer_cancel();
        release_lease(lock, &failure);
        lock_set_leave(&lock->member, !lock->is_in_doubt);
        keeper_allow_cancel(cancel_state);
    } else if (lock != nullptr) {
        free(lock->member.owner);
    }
    free(lock);
    if (out_failure != nullptr) {
        *out_failure = failure;
    }
    return failure.error;
}

/* The node would find some of these errors too, but only after the caller has stood in line. */
static enum tenure_error check_arguments(const struct tenure_client *client, const char *key,
                                         const struct tenure_lock_options *options,
                                         struct tenure_failure *out_failure)
{
    static const struct tenure_lock_options defaults;
    struct violation violation;
    if (key == nullptr) {
        violation_set(&violation, "key", slice_text("NULL"), RULE_KEY);
    } else if (options->ttl_ms < TTL_MS_MIN || options->ttl_ms > TTL_MS_MAX) {
        violation_set_u64(&violation, "ttl_ms", options->ttl_ms, RULE_TTL_MS);
    } else if (options->limit > UINT32_MAX) {
        violation_set_u64(&violation, "limit", options->limit, RULE_LIMIT);
    } else if (options->shared && options->limit != 0) {
        violation_set_u64(&violation, "limit", options->limit, "must be 0 for a shared lock");
    } else if (options->no_wait && options->wait_ms != 0) {
        violation_set_u64(&violation, "wait_ms", options->wait_ms, "must be 0 with no_wait");
    } else if (options->cancel_fd > 0 && fcntl(options->cancel_fd, F_GETFD) < 0) {
        violation_set_u64(&violation, "cancel_fd", (uint64_t)options->cancel_fd,
                          "must be an open descriptor");
    } else if (memcmp(options->reserved, defaults.reserved, sizeof defaults.reserved) != 0) {
        violation_set(&violation, "reserved", slice_text("an option that this library lacks"),
                      "must be 0");
    } else if (client->owner != nullptr && strlen(client->owner) > CLIENT_OWNER_LEN_MAX) {
        violation_set(&violation, "owner", slice_text(client->owner),
                      "must be at most 200 bytes in a client with locks");
    } else {
        return TENURE_ERROR_NONE;
    }
    return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
}

/* Asks until the lock is held and kept. Otherwise returns false, with request->failure set.
 *
 * Two kinds of request do not wait, and are followed by one that does if they fail. One checks that
 * there is a node, since a wrong address looks like an outage that never ends. The other follows a
 * late grant: the owner may still hold the key, and must then not stand in line for it. */
static bool obtain(struct lock_request *request)
{
    const atomic_bool *has_connected = &request->lock->member.client->has_connected;
    bool is_try = request->options.wait_ms == TENURE_WAIT_FOREVER && !atomic_load(has_connected);
    for (unsigned late_grants = 0; !is_cancelled(request);) {
        struct tenure_reply *reply = ask_for_lease(request, is_try ? 0 : wait_left_ms(request));
        const struct tenure_outcome *outcome = reply != nullptr ? &reply->outcomes[0] : nullptr;
        bool is_granted = outcome != nullptr && outcome->kind == TENURE_OUTCOME_GRANTED;
        bool is_kept = is_granted && keep_if_timely(request, outcome);
        if (outcome != nullptr && !is_granted) {
            report_refusal(request, outcome);
        }
        tenure_reply_free(reply);
        if (is_kept) {
            return true;
        }
        /* Among many threads, this one may get no connection although the others do. */
        bool has_no_node = !atomic_load(has_connected);
        bool goes_on = is_granted ? ++late_grants <= LATE_GRANTS_MAX
                                  : is_try && !has_no_node && wait_left_ms(request) > 0;
        if (!goes_on && !is_cancelled(request)) {
            return false;
        }
        is_try = is_granted;
    }
    fail_as(&request->failure, TENURE_ERROR_UNAVAILABLE, "CANCELLED",
            "the wait for the lock \"%s\" was cancelled", request->lock->key);
    return false;
}

static uint64_t wait_left_ms(const struct lock_request *request)
{
    uint64_t wait_ms = request->options.wait_ms;
    uint64_t waited_ms = ns_to_ms_floor(tenure_now_ns() - request->began_ns);
    return wait_ms == TENURE_WAIT_FOREVER ? wait_ms : sub_or_zero_u64(wait_ms, waited_ms);
}

static bool is_cancelled(const struct lock_request *request)
{
    const struct io *io = io_system();
    int cancel_fd = request->options.cancel_fd;
    return cancel_fd > 0 &&
           io->await(io->ctx, -1, cancel_fd, tenure_now_ns()) == IO_EVENT_CANCELLED;
}

/* Makes one tenure_acquire(). Returns its reply, or NULL with request->failure set. */
static struct tenure_reply *ask_for_lease(struct lock_request *request, uint64_t wait_ms)
{
    struct tenure_lock *lock = request->lock;
    /* The deadline counts from the end of the wait, which should not be overrun by all of it. */
    uint64_t deadline_ms = request->view.deadline_ms;
    if (wait_ms != TENURE_WAIT_FOREVER) {
        deadline_ms =
            max_u64(sub_or_zero_u64(deadline_ms, wait_ms), min_u64(deadline_ms, OVERTIME_MS));
    }
    const struct tenure_item item = {.key = lease_key(lock)};
    const struct tenure_permit permit = {.key = lock->key, .limit = request->options.limit};
    const struct tenure_permit_call ask = {
        .call = {.owner = lock->member.owner,
                 .deadline_ms = deadline_ms,
                 .ttl_ms = request->options.ttl_ms,
                 .wait_ms = wait_ms,
                 .cancel_fd = request->options.cancel_fd,
                 .items = &item,
                 .item_count = 1},
        .permits = &permit,
        .permit_count = lock->has_permit ? 1 : 0,
        .on_retry = on_retry,
        .ctx = lock,
    };
    struct tenure_reply *reply = nullptr;
    (void)client_acquire(&request->view, &ask, lock->key, &reply, &request->failure);
    on_retry(lock, &request->failure);
    return reply;
}

static void on_retry(void *ctx, const struct tenure_failure *failure)
{
    struct tenure_lock *lock = ctx;
    lock->is_in_doubt |= failure->error == TENURE_ERROR_UNKNOWN;
}

/* Hands the lease to the keeper. If the grant is late, returns false instead, with request->failure
 * set. */
static bool keep_if_timely(struct lock_request *request, const struct tenure_outcome *granted)
{
    struct tenure_lock *lock = request->lock;
    const struct tenure_call call = {.owner = lock->member.owner,
                                     .ttl_ms = request->options.ttl_ms};
    if (granted->deadline_ns < tenure_now_ns() + ms_to_ns(call.ttl_ms) / LATE_PARTS) {
        lock->is_in_doubt = true;
        fail_as(&request->failure, TENURE_ERROR_UNAVAILABLE, status_name(STATUS_DEADLINE),
                "the grant of the lock \"%s\" came too late for its TTL", lock->key);
        failure_add_hint(&request->failure, "set a longer ttl_ms");
        return false;
    }
    lock->token = granted->token;
    lock->entry = kept_lock_begin(lock->member.keeper, &request->view, &call, granted);
    return true;
}

static void report_refusal(struct lock_request *request, const struct tenure_outcome *outcome)
{
    const char *key = request->lock->key;
    if (outcome->kind == TENURE_OUTCOME_UNKNOWN) {
        request->lock->is_in_doubt = true;
        (void)failure_set(&request->failure, STATUS_UNKNOWN, (struct slice){0}, nullptr);
    } else if (outcome->kind == TENURE_OUTCOME_UNAVAILABLE) {
        const char *limit = outcome->limit != nullptr ? outcome->limit : "";
        (void)failure_set(&request->failure, STATUS_LIMIT, slice_text(limit), nullptr);
    } else if (outcome->holder.owner != nullptr) {
        fail_as(&request->failure, TENURE_ERROR_UNAVAILABLE, "REFUSED",
                "the lock \"%s\" is held by %s", key, outcome->holder.owner);
    } else {
        fail_as(&request->failure, TENURE_ERROR_UNAVAILABLE, "REFUSED",
                "the lock \"%s\" has no room, or others wait ahead", key);
    }
}

/* Releases a lease that the owner may have, although the lock was not obtained. That needs no
 * token, since the owner is never used again. */
static void undo_grant(struct lock_request *request)
{
    const struct tenure_item item = {.key = lease_key(request->lock)};
    const struct tenure_call call = {.owner = request->lock->member.owner,
                                     .deadline_ms = min_u64(request->view.deadline_ms, OVERTIME_MS),
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (request->lock->is_in_doubt) {
        (void)tenure_release(&request->view, &call, &reply, nullptr);
    }
    tenure_reply_free(reply);
}

static const char *lease_key(const struct tenure_lock *lock)
{
    return lock->has_permit ? lock->member.owner : lock->key;
}

/* Stops the renewals and releases the lease, even a lost one: the cluster may still have it. */
static void release_lease(struct tenure_lock *lock, struct tenure_failure *out_failure)
{
    struct tenure_client view;
    client_init_view(&view, lock->member.client);
    struct kept_lock_end end = kept_lock_end(lock->member.keeper, &view, lock->entry);
    const struct tenure_item item = {
        .key = lease_key(lock), .has_if_token = true, .if_token = lock->token};
    const struct tenure_call call = {.owner = lock->member.owner, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    (void)release_until(&view, &call, tenure_now_ns() + ms_to_ns(view.deadline_ms), &reply,
                        out_failure);
    pooled_conn_move(&view, lock->member.client);

    enum tenure_outcome_kind kind =
        reply != nullptr ? reply->outcomes[0].kind : TENURE_OUTCOME_UNKNOWN;
    tenure_reply_free(reply);
    lock->is_in_doubt |= end.is_renewing || kind != TENURE_OUTCOME_RELEASED;
    if (end.loss == nullptr && (kind == TENURE_OUTCOME_NOT_OWNER || kind == TENURE_OUTCOME_STALE)) {
        end.loss = KEPT_LOCK_ENDED;
    }
    if (end.loss != nullptr) {
        fail_as(out_failure, TENURE_ERROR_UNKNOWN, "LOST", "the lock \"%s\" was lost: %s",
                lock->key, end.loss);
    }
}

/* Sets a failure that only locks have. */
static void fail_as(struct tenure_failure *out_failure, enum tenure_error error, const char *status,
                    const char *format, ...)
{
    *out_failure = (struct tenure_failure){.error = error};
    (void)snprintf(out_failure->status, sizeof out_failure->status, "%s", status);
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(out_failure->message, sizeof out_failure->message, format, arguments);
    va_end(arguments);
}
