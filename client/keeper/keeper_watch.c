/* The watcher thread, which detects a lost lease when the loss happens. Without it, a takeover
 * would be noticed only at the next renewal, up to a third of the TTL later.
 *
 * If a change names another owner as the new holder, the loss is reported at once, without waiting
 * for a renewal that may be queued behind thousands of others. If a change leaves it open whether
 * the lease is still ours, as when another process acquires it under our owner name, the lease is
 * renewed at once and that reply decides. So a node that serves no watch only delays the
 * detection. */
#include <stdlib.h>
#include <string.h>

#include "client/keeper/keeper.h"
#include "fsm/base/units.h"

#define PAUSE_NS (10 * NS_PER_S) /* pause before the next attempt after the watch has failed */

/* Returns true if this change ends `owner`'s lease. */
static bool is_loss(const struct tenure_change *change, const char *owner)
{
    switch (change->kind) {
    case TENURE_CHANGE_LIST_AGAIN:
    case TENURE_CHANGE_GRANTED:
    case TENURE_CHANGE_REGRANTED:
    case TENURE_CHANGE_REESTABLISHED:
        return false;
    case TENURE_CHANGE_TRANSFERRED:
        return strcmp(change->owner, owner) != 0;
    case TENURE_CHANGE_TEARDOWN:
    case TENURE_CHANGE_RELEASED:
    case TENURE_CHANGE_EXPIRED:
    case TENURE_CHANGE_SETTLED:
    case TENURE_CHANGE_PURGED:
    case TENURE_CHANGE_RESTORED:
        break;
    }
    return true;
}

/* Records the first change that ends a held lease. A later grant to this process's own acquire is
 * no takeover, and neither is a grant of a key that had become free. */
static void note_cause(struct lease_set *lease_set, const struct tenure_change *change)
{
    struct lease_set_entry *entry =
        lease_set_find(lease_set, slice_text(change->ns), slice_text(change->key));
    if (entry == nullptr || entry->ended_token == entry->token || entry->lease.is_final) {
        return;
    }
    bool is_namesake =
        change->kind == TENURE_CHANGE_REGRANTED && entry->acquires == 0 && entry->unsettled == 0;
    bool is_taken = (change->kind == TENURE_CHANGE_TRANSFERRED || is_namesake) &&
                    change->token > entry->token && entry->deadline_cause == nullptr;
    if (is_taken || (change->kind >= TENURE_CHANGE_RELEASED && change->token == entry->token)) {
        entry->ended_token = entry->token;
        entry->end_cause = is_taken ? "taken" : tenure_change_name(change->kind);
        free(entry->taker);
        entry->taker = is_taken ? strdup(change->owner) : nullptr;
    }
}

/* Applies one change to the lease set, and wakes the threads that must react. The caller holds the
 * lock. */
static void take_change(struct tenure_keeper *keeper, const struct tenure_change *change)
{
    const struct position position = {.index = change->index, .place = change->place};
    const char *owner = tenure_client_owner(keeper->client);
    uint64_t now_ns = tenure_now_ns();
    if (change->kind != TENURE_CHANGE_LIST_AGAIN) {
        note_cause(&keeper->lease_set, change);
    }
    if (change->kind == TENURE_CHANGE_LIST_AGAIN) {
        lease_set_suspect_all(&keeper->lease_set, now_ns);
    } else if (change->kind == TENURE_CHANGE_TRANSFERRED && is_loss(change, owner)) {
        const struct lease_set_loss loss = {.ns = slice_text(change->ns),
                                            .key = slice_text(change->key),
                                            .owner = slice_text(change->owner),
                                            .token = change->token,
                                            .position = position};
        lease_set_taken(&keeper->lease_set, &loss, now_ns);
        sleeper_wake(&keeper->notifier_sleeper);
    } else if (change->kind == TENURE_CHANGE_REGRANTED) {
        lease_set_regranted(&keeper->lease_set, slice_text(change->ns), slice_text(change->key),
                            position, now_ns);
    } else if (is_loss(change, owner)) {
        lease_set_suspect(&keeper->lease_set, slice_text(change->ns), slice_text(change->key),
                          position, now_ns);
    }
    if (lease_set_due_ns(&keeper->lease_set) <= now_ns) {
        sleeper_wake(&keeper->renewer_sleeper);
    }
}

/* Returns the next change, or NULL if none came. In that case it also consumes any pending wakeup,
 * which would otherwise cancel the next wait too. */
static const struct tenure_change *wait_for_change(struct tenure_keeper *keeper,
                                                   struct tenure_watch *watch)
{
    const struct tenure_change *change = nullptr;
    enum tenure_error error = tenure_watch_next(watch, DEADLINE_MS_MAX, &change, nullptr);
    if (change == nullptr) {
        uint64_t pause_ns = error != TENURE_ERROR_NONE ? PAUSE_NS : 0;
        sleeper_wait(&keeper->watcher_sleeper, tenure_now_ns() + pause_ns);
    }
    return change;
}

void keeper_watch(struct tenure_keeper *keeper)
{
    const struct tenure_watch_options options = {
        .all_namespaces = true,
        .owner = tenure_client_owner(keeper->client),
        .cancel_fd = keeper->watcher_sleeper.event_fd,
    };
    struct tenure_watch *watch = nullptr;
    while (!keeper->stopping) {
        keeper->watches = keeper->lease_set.groups.count > 0;
        bool watches = keeper->watches;
        keeper_unlock(keeper);
        const struct tenure_change *change = nullptr;
        if (watches && watch == nullptr) {
            CHECK(tenure_watch_create(keeper->client, &options, &watch, nullptr) ==
                  TENURE_ERROR_NONE);
        }
        if (watches) {
            change = wait_for_change(keeper, watch);
        } else {
            tenure_watch_destroy(watch);
            watch = nullptr;
            sleeper_wait(&keeper->watcher_sleeper, UINT64_MAX);
        }
        keeper_lock_first(keeper);
        if (change != nullptr) {
            take_change(keeper, change);
        }
    }
    tenure_watch_destroy(watch);
}
