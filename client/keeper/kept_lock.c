/* The keeper learns of a lease only once it is granted. That is safe because the lease's owner has
 * no other request in flight, and it keeps waiters out of the lease set. */
#include "client/keeper/kept_lock.h"

#include "client/keeper/keeper.h"
#include "client/keeper/outcome_map.h"
#include "client/rpc/pooled_conn.h"

static const char *loss_of(const struct tenure_keeper *keeper, const struct lease_set_entry *entry);

struct lease_set_entry *kept_lock_begin(struct tenure_keeper *keeper, struct tenure_client *view,
                                        const struct tenure_call *call,
                                        const struct tenure_outcome *granted)
{
    CHECK(granted->kind == TENURE_OUTCOME_GRANTED);
    struct outcome outcome;
    struct held_lease_answer answer;
    outcome_map_of(granted, 0, call->ttl_ms, &outcome, &answer);
    answer.owner = slice_text(call->owner);
    struct buf ns_and_owner;
    buf_init(&ns_and_owner, SIZE_MAX / 2);
    buf_append(&ns_and_owner, view->ns, strlen(view->ns) + 1);
    buf_append(&ns_and_owner, answer.owner.base, answer.owner.len);
    const struct lease_set_request request = {.ns = buf_slice(&ns_and_owner),
                                              .key = slice_text(granted->key),
                                              .sent_ns = answer.sent_ns,
                                              .ttl_ms = call->ttl_ms};
    const struct lease_set_attached rules = {.never_reestablish = true, .never_revive = true};

    keeper_lock(keeper);
    struct lease_set_entry *entry = lease_set_acquire(&keeper->lease_set, &request, &answer.number);
    CHECK(answer.number == 1); /* the entry is new */
    lease_set_acquired(&keeper->lease_set, entry, &answer, &rules, tenure_now_ns());
    if (keeper->alarm_ns == 0 || entry->due_ns < keeper->alarm_ns) {
        keeper->alarm_ns = entry->due_ns;
        sleeper_wake(&keeper->renewer_sleeper);
    }
    keeper_unlock(keeper);
    pooled_conn_move(view, &keeper->renewals);
    buf_deinit(&ns_and_owner);
    return entry;
}

bool kept_lock_holds(struct tenure_keeper *keeper, const struct lease_set_entry *entry)
{
    keeper_lock(keeper);
    bool holds = loss_of(keeper, entry) == nullptr;
    keeper_unlock(keeper);
    return holds;
}

struct kept_lock_end kept_lock_end(struct tenure_keeper *keeper, struct tenure_client *view,
                                   struct lease_set_entry *entry)
{
    keeper_lock(keeper);
    const struct kept_lock_end end = {.loss = loss_of(keeper, entry),
                                      .is_renewing = entry->renewal != 0};
    lease_set_released(&keeper->lease_set, entry, false);
    if (keeper->lease_set.all.count == 0) {
        pooled_conn_move(&keeper->renewals, view);
    }
    keeper_unlock(keeper);
    return end;
}

/* Returns why the lease is not held, or NULL if it is. The caller holds the keeper's lock. The
 * renewer also reads the clock under that lock, and gives up expired leases before it applies an
 * answer. So no renewal can undo a loss that this function has seen. */
static const char *loss_of(const struct tenure_keeper *keeper, const struct lease_set_entry *entry)
{
    uint64_t now_ns = tenure_now_ns();
    if (keeper->stopping) {
        return "its client was destroyed";
    }
    if (lease_set_believes(entry, now_ns)) {
        return nullptr;
    }
    bool is_refused = entry->lease.is_final && !entry->has_expired;
    return is_refused
               ? KEPT_LOCK_ENDED
               : "no renewal succeeded in time: no node answered, or this process was paused";
}
