/* A reservation is a mark in the keeper's lease set (lease_set.h). When it is promoted to a
 * teardown, it lasts until after the marker's release, so that no acquire by this process can come
 * in between. */
#include <stdlib.h>

#include "client/keeper/keeper.h"
#include "client/keeper/outcome_map.h"
#include "client/keeper/teardown.h"
#include "client/rpc/base/process.h"
#include "client/rpc/base/reply.h"

#define RULE_NO_KEYS "must be none: it is the key that was reserved"

struct tenure_reservation {
    struct tenure_keeper *keeper;
    struct lease_set_entry *entry;
};

/* Wakes the acquires and releases that wait for a key, and releases the lock, which the caller
 * holds. */
static void unlock_changed(struct tenure_keeper *keeper)
{
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
}

struct tenure_reservation *tenure_keeper_reserve(struct tenure_keeper *keeper, const char *ns,
                                                 const char *key, bool (*is_idle)(void *ctx),
                                                 void *ctx)
{
    if (keeper->process != process_stamp()) {
        return nullptr;
    }
    keeper_lock(keeper);
    struct lease_set_entry *entry =
        lease_set_ask_idle(&keeper->lease_set, keeper_namespace(keeper, ns), slice_text(key));
    keeper_unlock(keeper);
    if (entry == nullptr) {
        return nullptr;
    }
    bool idle = is_idle == nullptr || is_idle(ctx);
    struct tenure_reservation *reservation = idle ? calloc(1, sizeof *reservation) : nullptr;
    keeper_lock(keeper);
    if (reservation != nullptr) {
        *reservation = (struct tenure_reservation){.keeper = keeper, .entry = entry};
        lease_set_reserve(&keeper->lease_set, entry);
    } else {
        lease_set_unreserve(&keeper->lease_set, entry);
    }
    unlock_changed(keeper);
    return reservation;
}

/* Returns true if the keeper holds the key and has not reserved it for a teardown. Both are checked
 * under one lock, since a whole teardown could run between two separate checks. */
bool tenure_keeper_reusable(struct tenure_keeper *keeper, const char *ns, const char *key)
{
    if (keeper->process != process_stamp()) {
        return false;
    }
    struct slice ns_name = keeper_namespace(keeper, ns);
    keeper_lock(keeper);
    const struct lease_set_entry *entry =
        lease_set_find(&keeper->lease_set, ns_name, slice_text(key));
    while (entry != nullptr && entry->mark == ENTRY_MARK_ASKED) {
        (void)pthread_cond_wait(&keeper->changed, &keeper->lock);
        entry = lease_set_find(&keeper->lease_set, ns_name, slice_text(key));
    }
    bool reusable = entry != nullptr && entry->mark == ENTRY_MARK_NONE &&
                    lease_set_believes(entry, tenure_now_ns());
    keeper_unlock(keeper);
    return reusable;
}

void tenure_reservation_end(struct tenure_reservation *reservation)
{
    if (reservation == nullptr || reservation->keeper->process != process_stamp()) {
        return;
    }
    struct tenure_keeper *keeper = reservation->keeper;
    keeper_lock(keeper);
    lease_set_unreserve(&keeper->lease_set, reservation->entry);
    unlock_changed(keeper);
    free(reservation);
}

/* --- its teardown ----------------------------------------------------------------------------- */

static void on_teardown_ended(void *ctx)
{
    tenure_reservation_end(ctx);
}

/* Prepares the claim of a teardown marker: the keeper gives up the key's lease, since its next
 * renewal would otherwise report a loss. First waits for conflicting operations on the key to end,
 * and returns false if the deadline passes first. */
static bool begin_claim(struct tenure_reservation *reservation, const struct keeper_time *time)
{
    struct tenure_keeper *keeper = reservation->keeper;
    const struct lease_set_entry *entry = reservation->entry;
    keeper_lock(keeper);
    bool busy = lease_set_busy(&keeper->lease_set, entry->ns, entry->key);
    while (busy && keeper_wait(keeper, time)) {
        busy = lease_set_busy(&keeper->lease_set, entry->ns, entry->key);
    }
    if (!busy) {
        (void)lease_set_release(&keeper->lease_set, entry->ns, entry->key);
    }
    keeper_unlock(keeper);
    return !busy;
}

/* Records in the keeper's set of leases whether the claim of the teardown marker was granted, was
 * refused or failed. */
static void end_claim(struct tenure_reservation *reservation, uint64_t called_ns, uint64_t ttl_ms,
                      enum tenure_error error, const struct tenure_reply *reply)
{
    struct tenure_keeper *keeper = reservation->keeper;
    struct outcome outcome = {.kind = error == TENURE_ERROR_UNKNOWN ? OUTCOME_KIND_UNKNOWN
                                                                    : OUTCOME_KIND_UNAVAILABLE};
    struct held_lease_answer answer = {.sent_ns = called_ns, .ttl_ms = ttl_ms, .outcome = &outcome};
    if (error == TENURE_ERROR_NONE) {
        outcome_map_of(&reply->outcomes[0], called_ns, ttl_ms, &outcome, &answer);
    }
    answer.owner = slice_text(tenure_client_owner(keeper->client));
    keeper_lock(keeper);
    lease_set_claimed(&keeper->lease_set, reservation->entry, &answer, tenure_now_ns());
    unlock_changed(keeper);
    keeper_wake(keeper);
}

enum tenure_error tenure_reservation_promote(struct tenure_reservation **reservation,
                                             const struct tenure_call *call,
                                             struct tenure_teardown **out_teardown,
                                             struct tenure_reply **out_reply,
                                             struct tenure_failure *out_failure)
{
    struct tenure_reservation *reserved = *reservation;
    struct tenure_call claim = *call;
    claim.destroy = false; /* implied here, and keeper_check() would refuse it */
    *out_teardown = nullptr;
    struct keeper_time time = {0};
    enum tenure_error error = keeper_check(reserved->keeper, &claim, out_failure);
    if (error == TENURE_ERROR_NONE) {
        error = keeper_time_of(reserved->keeper, &claim, &time, out_failure);
    }
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    if (call->item_count != 0) {
        struct violation violation;
        violation_set_u64(&violation, "keys", call->item_count, RULE_NO_KEYS);
        return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
    }
    const struct tenure_item item = {.key = (const char *)reserved->entry->key.base};
    claim.ns = (const char *)reserved->entry->ns.base;
    claim.items = &item;
    claim.item_count = 1;
    int cancel_state = keeper_defer_cancel();
    if (!begin_claim(reserved, &time)) {
        keeper_allow_cancel(cancel_state);
        return failure_set(out_failure, STATUS_DEADLINE, (struct slice){0}, nullptr);
    }
    claim = keeper_remaining_call(&claim, &time);
    uint64_t called_ns = tenure_now_ns();
    error = tenure_teardown_begin(reserved->keeper->client, &claim, out_teardown, out_reply,
                                  out_failure);
    end_claim(reserved, called_ns, call->ttl_ms, error,
              error == TENURE_ERROR_NONE ? *out_reply : nullptr);
    if (*out_teardown != nullptr) {
        teardown_on_end(*out_teardown, on_teardown_ended, reserved);
        *reservation = nullptr;
    }
    keeper_allow_cancel(cancel_state);
    return error;
}
