/* Every release is sent with a guard, so the cluster decides whether the token is still current. */
#include "client/lease/lease_release.h"

/* Also of a lease that was lost: the cluster may still have it. */
static uint64_t held_token(const struct kept *kept)
{
    if (kept == NULL) {
        return 0;
    }
    return kept->leftover != 0 ? kept->leftover : kept->token;
}

bool release_begin(struct lease_set *lease_set, struct release *release)
{
    if (!release->named && lease_set_is_claimed(lease_set, release->ns, release->key)) {
        return false;
    }
    const struct kept *kept = lease_set_find(lease_set, release->ns, release->key);
    uint64_t held = held_token(kept);
    release->token = release->named ? release->token : held;
    release->unsettled = kept != NULL && kept->unsettled != 0;
    bool ours = release->token == held || (release->unsettled && release->token > held);
    bool closes = ours && !lease_set_busy(lease_set, release->ns, release->key);
    release->kept = closes ? lease_set_release(lease_set, release->ns, release->key) : NULL;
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
    if (release->kept != NULL) {
        bool refused =
            answer == NULL || (release->named && answer->outcome->kind == OUTCOME_KIND_STALE);
        lease_set_released(lease_set, release->kept, refused);
    } else if (answer != NULL && answer->outcome->kind == OUTCOME_KIND_RELEASED) {
        /* The key had another token than ours, so our lease had ended before. */
        const struct lease_set_loss loss = {.ns = release->ns,
                                            .key = release->key,
                                            .token = release->token,
                                            .position = answer->position};
        lease_set_taken(lease_set, &loss, now_ns);
    }
}
