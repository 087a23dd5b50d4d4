/* The renewer thread. In each pass it renews the leases that are due, and releases grants that
 * arrived too late. A pass has one call for each namespace, owner and TTL, and all are in flight
 * together. A call carries only one TTL, because a TTL for each key would need a new log format.
 *
 * For a call of 10,000 leases, the work on the lease set before and after takes milliseconds. It is
 * done in slices, and other threads get the lock in between, so that neither a loss event nor
 * tenure_keeper_holds() waits for all of it. To a lease this looks like a slightly slower call. */
#include <stdlib.h>

#include "client/keeper/keeper.h"
#include "client/keeper/kept_permits.h"
#include "client/keeper/outcome_map.h"
#include "client/rpc/pipeline.h"
#include "fsm/base/units.h"

/* A renewal is overdue after the TTL divided by this, when the next one is due. The result is
 * clamped to between DEADLINE_MS_MIN and the default timeout. */
#define CALLS_TTL 3u
/* The renewer thread lets other threads have the lock after this many leases, which take about 0.25
 * ms. */
#define SLICE_COUNT 512u
/* The renewer thread works through its leases in slices of SLICE_COUNT, and lets other threads have
 * the lock in between. Once the work has taken this long, it keeps the lock instead. The value is
 * four times what all slices take without contention. */
#define TIMEOUT_NS (20 * NS_PER_MS)

/* The renewals and releases that the renewer thread sends together. Their leases are in
 * keeper->due, in the order of their calls. The requests borrow the leases' keys, which stay valid
 * during a call. Metadata, identities and permits are copied, because a take or claim may replace
 * them meanwhile. */
struct pass {
    struct tenure_keeper *keeper;
    uint64_t called_ns;
    /* The number of leases that the calls of this pass renew or release. */
    unsigned count;
    size_t len; /* total bytes of the leases' keys and metadata */
    /* The calls to send together, as an array of struct pipeline_call. */
    struct buf calls;
    /* The keys of all the calls, as an array with one struct tenure_item for each lease. */
    struct buf items;
    struct buf attached; /* metadata and identities of the leases to re-establish */
};

static struct pipeline_call *calls_of(const struct pass *pass)
{
    return (struct pipeline_call *)(void *)pass->calls.base;
}

static struct tenure_item *items_of(const struct pass *pass)
{
    return (struct tenure_item *)(void *)pass->items.base;
}

static void add_item(struct pass *pass, const struct lease_set_entry *entry, uint64_t token,
                     bool reestablish)
{
    struct tenure_item item = {
        .key = (const char *)entry->key.base, .has_if_token = true, .if_token = token};
    if (reestablish) {
        item.meta_len = entry->meta.len;
        item.identity_len = entry->identity.len;
        buf_append(&pass->attached, entry->meta.base, entry->meta.len);
        buf_append(&pass->attached, entry->identity.base, entry->identity.len);
    }
    buf_append(&pass->items, &item, sizeof item);
}

static uint64_t call_ms(uint64_t ttl_ms)
{
    return min_u64(max_u64(ttl_ms / CALLS_TTL, DEADLINE_MS_MIN), TENURE_DEADLINE_MS_DEFAULT);
}

/* Puts the call's leases in jeopardy. Returns true if the keeper still needs the reply. No other
 * pass begins meanwhile, so the call gives way to a shorter lease that cannot wait. */
static bool on_call_overdue(void *ctx, size_t idx)
{
    const struct pass *pass = ctx;
    struct tenure_keeper *keeper = pass->keeper;
    const struct tenure_call *call = &calls_of(pass)[idx].call;
    struct lease_set_entry **leases = keeper->due + (call->items - items_of(pass));
    bool is_needed = false;
    keeper_lock_first(keeper);
    uint64_t now_ns = tenure_now_ns();
    for (size_t i = 0; i < call->item_count; i++) {
        is_needed |= lease_set_overdue(&keeper->lease_set, leases[i], now_ns);
    }
    uint64_t next_review_ns = now_ns + ms_to_ns(call->deadline_ms);
    is_needed = is_needed && !keeper->stopping &&
                !lease_set_has_urgent(&keeper->lease_set, call->ttl_ms, next_review_ns);
    keeper_unlock(keeper);
    sleeper_wake(&keeper->notifier_sleeper);
    return is_needed;
}

static void add_call(struct pass *pass, enum proto_method method,
                     const struct lease_set_batch *batch)
{
    struct pipeline_call call = {
        .method = method,
        .call = {.ns = (const char *)batch->entries[0]->ns.base,
                 .owner = lease_set_lock_owner(batch->entries[0]),
                 .deadline_ms = call_ms(batch->ttl_ms),
                 .ttl_ms = method == PROTO_METHOD_RENEW ? batch->ttl_ms : 0,
                 .reestablish = batch->reestablish,
                 .item_count = batch->count},
    };
    if (method == PROTO_METHOD_RENEW && !batch->reestablish) {
        /* An overdue renewal goes on for the rest of the lease. A repeat would start from the
         * beginning, and would first wait until the node has settled this one. */
        uint64_t longest_ms = min_u64(batch->ttl_ms - batch->ttl_ms / CALLS_TTL, DEADLINE_MS_MAX);
        call.overtime_ms = sub_or_zero_u64(longest_ms, call.call.deadline_ms);
        call.on_overdue = on_call_overdue;
        call.ctx = pass;
    }
    if (batch->has_permits) {
        call.permits =
            kept_permits_decode(buf_slice(&batch->entries[0]->permits), &call.permit_count);
    }
    buf_append(&pass->calls, &call, sizeof call);
    pass->count += batch->count;
    pass->len += batch->len;
}

/* Lets other threads have the keeper's lock after a slice of SLICE_COUNT leases, unless TIMEOUT_NS
 * has passed since `began_ns`. On an overloaded machine each waiter is slow to wake, and renewing
 * must then come first. */
static void end_slice(struct tenure_keeper *keeper, uint64_t began_ns)
{
    if (tenure_now_ns() - began_ns < TIMEOUT_NS) {
        keeper_yield(keeper);
    }
}

/* Adds one renew call, for leases that are due, to the calls that `pass` will send together. The
 * caller holds the keeper's lock, which is yielded after every SLICE_COUNT leases. Returns false if
 * nothing more is due or the pass is full. */
static bool gather_renewal(struct pass *pass)
{
    struct tenure_keeper *keeper = pass->keeper;
    struct lease_set_batch batch = {.entries = keeper->due + pass->count, .joins = pass->count > 0};
    unsigned more = 0;
    do {
        unsigned gathered = pass->count + batch.count;
        unsigned room =
            (unsigned)min_u64(SLICE_COUNT - gathered % SLICE_COUNT, LEASE_SET_BATCH_MAX - gathered);
        more = lease_set_due(&keeper->lease_set, tenure_now_ns(), room, &batch);
        for (unsigned i = batch.count - more; i < batch.count; i++) {
            add_item(pass, batch.entries[i], batch.entries[i]->token, batch.reestablish);
        }
        if (more > 0 && (gathered + more) % SLICE_COUNT == 0) {
            end_slice(keeper, pass->called_ns);
        }
    } while (more > 0);
    if (batch.count > 0) {
        add_call(pass, PROTO_METHOD_RENEW, &batch);
    }
    return batch.count > 0 && pass->len < LEASE_SET_BATCH_LEN_MAX;
}

/* Adds one release call, for leases whose grant arrived too late to be used, to the calls that
 * `pass` will send together. The caller holds the keeper's lock. Returns false if there are no such
 * leases or the pass is full. */
static bool gather_release(struct pass *pass)
{
    struct lease_set_batch batch = {.entries = pass->keeper->due + pass->count};
    if (pass->count < LEASE_SET_BATCH_MAX) {
        batch.count = lease_set_late(&pass->keeper->lease_set, batch.entries,
                                     LEASE_SET_BATCH_MAX - pass->count);
    }
    if (batch.count == 0) {
        return false;
    }
    for (unsigned i = 0; i < batch.count; i++) {
        add_item(pass, batch.entries[i], batch.entries[i]->leftover, false);
    }
    batch.ttl_ms = batch.entries[0]->group->ttl_ms;
    add_call(pass, PROTO_METHOD_RELEASE, &batch);
    return true;
}

/* Points each call of the pass at its items, and each item at its metadata and identity. Call it
 * after all calls were added, when the buffers no longer move. Returns the number of calls. */
static size_t link_items(struct pass *pass)
{
    CHECK(!buf_overflown(&pass->calls) && !buf_overflown(&pass->items) &&
          !buf_overflown(&pass->attached));
    struct tenure_item *items = items_of(pass);
    size_t at = 0;
    for (unsigned i = 0; i < pass->count; i++) {
        items[i].meta = items[i].meta_len > 0 ? pass->attached.base + at : nullptr;
        at += items[i].meta_len;
        items[i].identity = items[i].identity_len > 0 ? pass->attached.base + at : nullptr;
        at += items[i].identity_len;
    }
    size_t count = pass->calls.len / sizeof(struct pipeline_call);
    for (size_t i = 0; i < count; i++) {
        calls_of(pass)[i].call.items = items;
        items += calls_of(pass)[i].call.item_count;
    }
    return count;
}

static void on_call_done(void *ctx, size_t idx, enum tenure_error error,
                         const struct tenure_reply *reply)
{
    const struct pass *pass = ctx;
    struct tenure_keeper *keeper = pass->keeper;
    const struct pipeline_call *done = &calls_of(pass)[idx];
    struct lease_set_entry **leases = keeper->due + (done->call.items - items_of(pass));
    struct slice owner = slice_text(
        done->call.owner != nullptr ? done->call.owner : tenure_client_owner(keeper->client));
    keeper_lock_first(keeper);
    uint64_t began_ns = tenure_now_ns();
    uint64_t news_ns = lease_set_news_ns(&keeper->lease_set);
    for (size_t i = 0; i < done->call.item_count; i++) {
        if (i > 0 && i % SLICE_COUNT == 0) {
            end_slice(keeper, began_ns);
        }
        if (done->method == PROTO_METHOD_RELEASE) {
            lease_set_late_ended(&keeper->lease_set, leases[i]);
        } else if (error != TENURE_ERROR_NONE) {
            lease_set_not_renewed(&keeper->lease_set, leases[i], error == TENURE_ERROR_UNKNOWN,
                                  tenure_now_ns());
        } else {
            struct outcome outcome;
            struct held_lease_answer answer;
            outcome_map_of(&reply->outcomes[i], pass->called_ns, done->call.ttl_ms, &outcome,
                           &answer);
            answer.number = leases[i]->renewal;
            answer.owner = owner;
            lease_set_renewed(&keeper->lease_set, leases[i], &answer, tenure_now_ns());
        }
    }
    bool sooner = lease_set_news_ns(&keeper->lease_set) < max_u64(news_ns, 1);
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
    if (sooner) {
        sleeper_wake(&keeper->notifier_sleeper);
    }
}

/* Sends the renewals and releases that are due, and records their results. The caller holds the
 * keeper's lock, which is released during the requests. Returns false if there was nothing to
 * do. */
static bool run_pass(struct tenure_keeper *keeper)
{
    struct pass pass = {.keeper = keeper, .called_ns = tenure_now_ns()};
    buf_init(&pass.calls, LEASE_SET_BATCH_MAX * sizeof(struct pipeline_call));
    buf_init(&pass.items, LEASE_SET_BATCH_MAX * sizeof(struct tenure_item));
    buf_init(&pass.attached, 2 * LEASE_SET_BATCH_LEN_MAX); /* the last call can double the size */
    uint64_t news_ns = lease_set_news_ns(&keeper->lease_set);
    while (gather_renewal(&pass)) {
    }
    while (gather_release(&pass)) {
    }
    if (pass.count == 0) {
        return false;
    }
    /* A renewal may shorten a lease. Between two slices the notifier may have gone to sleep until
     * later than `news_ns`. */
    if (pass.count >= SLICE_COUNT || lease_set_news_ns(&keeper->lease_set) < news_ns) {
        sleeper_wake(&keeper->notifier_sleeper);
    }
    keeper_unlock(keeper);
    size_t count = link_items(&pass);
    pipeline_run(&keeper->renewals, calls_of(&pass), count, on_call_done, &pass);
    for (size_t i = 0; i < count; i++) {
        free(calls_of(&pass)[i].permits);
    }
    buf_deinit(&pass.calls);
    buf_deinit(&pass.items);
    buf_deinit(&pass.attached);
    sleeper_wake(&keeper->notifier_sleeper);
    keeper_lock_first(keeper);
    return true;
}

void keeper_renew(struct tenure_keeper *keeper)
{
    while (!keeper->stopping) {
        if (run_pass(keeper)) {
            continue;
        }
        uint64_t at_ns = lease_set_due_ns(&keeper->lease_set);
        if (keeper->alarm_ns != 0 && keeper->alarm_ns <= tenure_now_ns()) {
            keeper->alarm_ns = 0;
        }
        at_ns = keeper->alarm_ns != 0 ? min_u64(at_ns, keeper->alarm_ns) : at_ns;
        keeper_unlock(keeper);
        sleeper_wait(&keeper->renewer_sleeper, at_ns);
        keeper_lock_first(keeper);
    }
}
