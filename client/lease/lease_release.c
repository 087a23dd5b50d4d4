/* Every release is sent with a guard, so the cluster decides whether the token is still current. */
#include "client/lease/lease_release.h"

/* Returns the token that the keeper has for this entry, or 0. A lost lease counts too, since the
 * cluster may still have it. */
static uint64_t held_token(const struct lease_set_entry *entry)
{
    if (entry == nullptr) {
        return 0;
    }
    return max_u64(entry->leftover, entry->token);
}

/* Returns true if the release means the keeper's own lease. The caller may still know that lease by
 * its last confirmed token. After an acquire that ended UNKNOWN, it may have any later one. */
static bool is_ours(const struct lease_set_entry *entry, const struct release *release)
{
    uint64_t held = held_token(entry);
    if (!release->named || release->token == held) {
        return true;
    }
    return entry != nullptr && (release->token == entry->lease.token ||
                                (entry->unsettled != 0 && release->token > held));
}

bool release_begin(struct lease_set *lease_set, struct release *release)
{
    if (!release->named && lease_set_is_claimed(lease_set, release->ns, release->key)) {
        return false;
    }
    const struct lease_set_entry *entry = lease_set_find(lease_set, release->ns, release->key);
    release->token = release->named ? release->token : held_token(entry);
    release->unsettled = entry != nullptr && entry->unsettled != 0;
    bool closes = is_ours(entry, release) && !lease_set_busy(lease_set, release->ns, release->key);
    release->entry = closes ? lease_set_release(lease_set, release->ns, release->key) : nullptr;
    return true;
}

void release_abandon(struct lease_set *lease_set, const struct release *release)
{
    struct lease_set_entry *entry = lease_set_find(lease_set, release->ns, release->key);
    if (entry == nullptr || !is_ours(entry, release)) {
        return;
    }
    if (lease_set_busy(lease_set, release->ns, release->key)) {
        lease_set_give_up(lease_set, entry);
    } else {
        lease_set_released(lease_set, entry, false);
    }
}

bool release_retarget(struct release *release, const struct outcome *outcome)
{
    if (release->named || !release->unsettled || outcome->kind != OUTCOME_KIND_STALE ||
        outcome->holder.state != LEASE_STATE_OWN || outcome->holder.token < release->token) {
        return false;
    }
    release->token = outcome->holder.token;
    release->unsettled = false;
    return true;
}

void release_end(struct lease_set *lease_set, const struct release *release,
                 const struct held_lease_answer *answer, uint64_t now_ns)
{
    if (release->entry != nullptr) {
        bool refused =
            answer == nullptr || (release->named && answer->outcome->kind == OUTCOME_KIND_STALE);
        lease_set_released(lease_set, release->entry, refused);
    } else if (answer != nullptr && answer->outcome->kind == OUTCOME_KIND_RELEASED) {
        /* The key had another token than ours, so our lease had ended before. */
        const struct lease_set_loss loss = {.ns = release->ns,
                                            .key = release->key,
                                            .token = release->token,
                                            .position = answer->position};
        lease_set_taken(lease_set, &loss, now_ns);
    }
}
