/* One deadline for everything: each step gets what is left of it. The keeper ends first, so that no
 * renewal of its comes behind a release. A lease that lapses while it waits for its turn is claimed
 * all the same, unless somebody else has it by then. */
#include <stdlib.h>

#include "client/client.h"
#include "client/keeper.h"
#include "client/process.h"
#include "client/teardown.h"
#include "fsm/base/units.h"

struct ending {
    struct tenure_client *client;
    const struct tenure_shutdown *how;
    uint64_t end_ns;
    size_t left; /* to their TTL */
};

/* For the next call; 0: there is no time for one. */
static uint64_t left_ms(const struct ending *ending)
{
    uint64_t ms = sub_or_zero_u64(ending->end_ns, tenure_now_ns()) / NS_PER_MS;
    return ms < DEADLINE_MS_MIN ? 0 : min_u64(ms, DEADLINE_MS_MAX);
}

/* Is there nothing of ours any more under that key, as far as the node can tell? */
static bool is_gone(enum tenure_outcome_kind kind)
{
    return kind == TENURE_OUTCOME_RELEASED || kind == TENURE_OUTCOME_NOT_OWNER ||
           kind == TENURE_OUTCOME_HELD;
}

/* An acquire of ours that was not answered may have drawn another token than the one we know. Then
 * the refusal names the lease that we mean. */
static bool is_renamed(const struct kept *kept, uint64_t token,
                       const struct tenure_outcome *outcome)
{
    return outcome->kind == TENURE_OUTCOME_STALE && kept->unsettled != 0 &&
           outcome->holder.state == TENURE_STATE_OWN && outcome->holder.token > token;
}

/* --- with its sandbox ------------------------------------------------------------------------- */

/* The token keeps us from what another process has under our name (hazard D18). Where the lease has
 * lapsed there is none to name. Returns NULL also where a peer has it; *out_gone tells. */
static struct tenure_teardown *claim(const struct ending *ending, const struct kept *kept,
                                     bool *out_gone)
{
    struct tenure_teardown *teardown = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_item item = {
        .key = (const char *)kept->key.base, .has_if_token = true, .if_token = kept->token};
    struct tenure_call call = {.ns = (const char *)kept->ns.base,
                               .ttl_ms = kept->group->ttl_ms,
                               .items = &item,
                               .item_count = 1};
    *out_gone = false;
    while ((call.deadline_ms = left_ms(ending)) != 0 &&
           tenure_teardown_begin(ending->client, &call, &teardown, &reply, NULL) ==
               TENURE_ERROR_NONE) {
        const struct tenure_outcome *outcome = &reply->outcomes[0];
        bool lapsed = outcome->kind == TENURE_OUTCOME_LAPSED && item.has_if_token;
        bool again = lapsed || is_renamed(kept, item.if_token, outcome);
        *out_gone = is_gone(outcome->kind);
        item.has_if_token = !lapsed;
        item.if_token = outcome->holder.token;
        tenure_reply_free(reply);
        if (!again) {
            break;
        }
    }
    return teardown;
}

static void tear_down(struct ending *ending, const struct kept *kept)
{
    bool gone = false;
    struct tenure_teardown *teardown = claim(ending, kept, &gone);
    if (teardown != NULL) {
        teardown_limit(teardown, ending->end_ns);
        ending->how->stop(ending->how->ctx, (const char *)kept->ns.base,
                          (const char *)kept->key.base, ending->end_ns);
        uint64_t ms = max_u64(left_ms(ending), DEADLINE_MS_MIN);
        gone = tenure_teardown_end(teardown, ms, NULL) == TENURE_ERROR_NONE;
    }
    ending->left += gone ? 0 : 1;
}

/* --- without ---------------------------------------------------------------------------------- */

/* Leases of one namespace, each with its item; both arrays are written to. */
static void release(struct ending *ending, struct kept **leases, struct tenure_item *items,
                    size_t count)
{
    struct tenure_reply *reply = NULL;
    struct tenure_failure ignored;
    struct tenure_call call = {
        .ns = (const char *)leases[0]->ns.base, .items = items, .item_count = count};
    ending->left += count;
    while (call.item_count > 0 && left_ms(ending) != 0 &&
           release_until(ending->client, &call, ending->end_ns, &reply, &ignored) ==
               TENURE_ERROR_NONE) {
        size_t again = 0;
        for (size_t i = 0; i < reply->outcome_count; i++) {
            const struct tenure_outcome *outcome = &reply->outcomes[i];
            ending->left -= is_gone(outcome->kind) ? 1 : 0;
            if (is_renamed(leases[i], items[i].if_token, outcome)) {
                leases[again] = leases[i];
                items[again] = items[i];
                items[again++].if_token = outcome->holder.token;
            }
        }
        call.item_count = again;
        tenure_reply_free(reply);
    }
}

static void release_all(struct ending *ending, struct kept **leases, size_t lease_count)
{
    struct tenure_item *items = calloc(KEEPING_BATCH_MAX, sizeof *items);
    CHECK(items != NULL);
    size_t count = 0;
    size_t len = 0;
    for (size_t i = 0; i < lease_count; i++) {
        const struct kept *kept = leases[i];
        bool full = count == KEEPING_BATCH_MAX || len > KEEPING_BATCH_LEN_MAX;
        if (count > 0 && (full || !slice_equal(leases[i - 1]->ns, kept->ns))) {
            release(ending, &leases[i - count], items, count);
            count = 0;
            len = 0;
        }
        items[count++] = (struct tenure_item){
            .key = (const char *)kept->key.base, .has_if_token = true, .if_token = kept->token};
        len += kept->id.len;
    }
    if (count > 0) {
        release(ending, &leases[lease_count - count], items, count);
    }
    free(items);
}

/* --- all of it -------------------------------------------------------------------------------- */

/* What is held now, in the order of namespaces. The lock is held. */
static struct kept **list_held(const struct keeping *keeping, size_t *out_count)
{
    struct kept **leases = calloc(keeping->all.count + 1, sizeof(struct kept *));
    CHECK(leases != NULL);
    size_t count = 0;
    uint64_t now_ns = tenure_now_ns();
    for (struct tree_node *node = tree_first(&keeping->all); node != NULL; node = tree_next(node)) {
        struct kept *kept = CONTAINER_OF(node, struct kept, node);
        if (keeping_believes(kept, now_ns)) {
            leases[count++] = kept;
        }
    }
    *out_count = count;
    return leases;
}

/* False: it hangs. */
static bool end_keeper(struct ending *ending, struct tenure_keeper *keeper)
{
    size_t count = 0;
    bool stopped = keeper_stop(keeper, ending->end_ns);
    keeper_lock(keeper);
    struct kept **leases = list_held(&keeper->keeping, &count);
    keeper_unlock(keeper);
    if (!stopped) {
        ending->left = count;
    } else if (ending->how->stop == NULL) {
        release_all(ending, leases, count);
    } else {
        for (size_t i = 0; i < count; i++) {
            tear_down(ending, leases[i]);
        }
    }
    free(leases);
    return stopped;
}

size_t tenure_client_shutdown(struct tenure_client **client, struct tenure_keeper **keeper,
                              const struct tenure_shutdown *how)
{
    uint64_t length_ms = how->deadline_ms != 0 ? how->deadline_ms : (*client)->deadline_ms;
    struct ending ending = {.client = *client,
                            .how = how,
                            .end_ns = tenure_now_ns() + ms_to_ns(min_u64(length_ms, TTL_MS_MAX))};
    if (keeper != NULL && *keeper != NULL) {
        if ((*keeper)->process == process_stamp() && !end_keeper(&ending, *keeper)) {
            return ending.left;
        }
        tenure_keeper_destroy(*keeper);
        *keeper = NULL;
    }
    tenure_client_destroy(*client);
    *client = NULL;
    return ending.left;
}
