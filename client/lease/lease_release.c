/* Every release is sent with a guard, so the cluster decides whether the token is still current. */
#include "client/lease/lease_release.h"

/* Returns the token that the keeper has for this entry, or 0. A lost lease counts too, since the
 * cluster may still have it. */
static uint64_t held_token(const struct lease_set_entry *entry)
{
    if (entry == NULL) {
        return 0;
    }
    return entry->leftover != 0 ? entry->leftover : entry->token;
}

bool release_begin(struct lease_set *lease_set, struct release *release)
{
    if (!release->named && lease_set_is_claimed(lease_set, release->ns, release->key)) {
        return false;
    }
    const struct lease_set_entry *entry = lease_set_find(lease_set, release->ns, release->key);
    uint64_t held = held_token(entry);
    release->token = release->named ? release->token : held;
    release->unsettled = entry != NULL && entry->unsettled != 0;
    bool ours = release->token == held || (release->unsettled && release->token > held);
    bool closes = ours && !lease_set_busy(lease_set, release->ns, release->key);
    release->entry = closes ? lease_set_release(lease_set, release->ns, release->key) : NULL;
    return true;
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
    if (release->entry != NULL) {
        bool refused =
            answer == NULL || (release->named && answer->outcome->kind == OUTCOME_KIND_STALE);
        lease_set_released(lease_set, release->entry, refused);
    } else if (answer != NULL && answer->outcome->kind == OUTCOME_KIND_RELEASED) {
        /* The key had another token than ours, so our lease had ended before. */
        const struct lease_set_loss loss = {.ns = release->ns,
                                            .key = release->key,
                                            .token = release->token,
                                            .position = answer->position};
        lease_set_taken(lease_set, &loss, now_ns);
    }
}
