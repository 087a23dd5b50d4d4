/* Renews what is due, many leases in one call, and lets go of what came too late. */
#include <stdlib.h>

#include "client/belief.h"
#include "client/keeper.h"
#include "fsm/base/units.h"

#define CALLS_TTL 3u /* a renewal ends before the next one is due */

/* Items for a call. Their keys stay as long as the renewal is under way; what an acquire may
 * replace meanwhile is copied, once for all that are to be established again. */
static struct tenure_item *make_items(struct kept **due, unsigned count, bool reestablish,
                                      struct buf *out_bytes)
{
    struct tenure_item *items = calloc(count, sizeof *items);
    CHECK(items != NULL);
    size_t len = 0;
    for (unsigned i = 0; i < count && reestablish; i++) {
        len += due[i]->meta.len + due[i]->identity.len;
    }
    buf_init(out_bytes, len + 1);
    CHECK(len == 0 || buf_reserve(out_bytes, len) != NULL);
    for (unsigned i = 0; i < count; i++) {
        items[i] = (struct tenure_item){
            .key = (const char *)due[i]->key.base, .has_if_token = true, .if_token = due[i]->token};
        if (reestablish && due[i]->meta.len > 0) {
            items[i].meta = out_bytes->base + out_bytes->len;
            items[i].meta_len = due[i]->meta.len;
            buf_append(out_bytes, due[i]->meta.base, due[i]->meta.len);
        }
        if (reestablish && due[i]->identity.len > 0) {
            items[i].identity = out_bytes->base + out_bytes->len;
            items[i].identity_len = due[i]->identity.len;
            buf_append(out_bytes, due[i]->identity.base, due[i]->identity.len);
        }
    }
    return items;
}

/* `ttl_ms` was asked for: an acquire may have changed that of the lease since. */
static void take_answers(struct tenure_keeper *keeper, struct kept **due,
                         const struct tenure_reply *reply, uint64_t called_ns, uint64_t ttl_ms)
{
    struct slice owner = slice_text(tenure_client_owner(keeper->client));
    for (size_t i = 0; i < reply->outcome_count; i++) {
        struct outcome outcome;
        struct holding_answer answer;
        belief_of(&reply->outcomes[i], called_ns, ttl_ms, &outcome, &answer);
        answer.number = due[i]->renewal;
        answer.owner = owner;
        keeping_renewed(&keeper->keeping, due[i], &answer, tenure_now_ns());
    }
}

static uint64_t call_ms(uint64_t ttl_ms)
{
    return min_u64(max_u64(ttl_ms / CALLS_TTL, DEADLINE_MS_MIN), TENURE_DEADLINE_MS_DEFAULT);
}

/* One call for what came too late. The lock is held, but for the call. False: nothing did. */
static bool release_late(struct tenure_keeper *keeper)
{
    struct kept **late = keeper->due;
    unsigned count = keeping_late(&keeper->keeping, late, KEEPING_BATCH_MAX);
    if (count == 0) {
        return false;
    }
    struct tenure_item *items = calloc(count, sizeof *items);
    CHECK(items != NULL);
    for (unsigned i = 0; i < count; i++) {
        items[i] = (struct tenure_item){.key = (const char *)late[i]->key.base,
                                        .has_if_token = true,
                                        .if_token = late[i]->leftover};
    }
    const struct tenure_call call = {.ns = (const char *)late[0]->ns.base,
                                     .deadline_ms = call_ms(late[0]->group->ttl_ms),
                                     .items = items,
                                     .item_count = count};
    struct tenure_reply *reply = NULL;
    pthread_mutex_unlock(&keeper->lock);
    (void)tenure_release(keeper->client, &call, &reply, NULL);
    free(items);
    tenure_reply_free(reply);
    pthread_mutex_lock(&keeper->lock);
    for (unsigned i = 0; i < count; i++) {
        keeping_late_ended(&keeper->keeping, late[i]);
    }
    (void)pthread_cond_broadcast(&keeper->changed);
    return true;
}

/* One call for those who are due. The lock is held, but for the call. False: nobody is. */
static bool renew_due(struct tenure_keeper *keeper)
{
    struct kept **due = keeper->due;
    bool reestablish = false;
    uint64_t called_ns = tenure_now_ns();
    unsigned count = keeping_due(&keeper->keeping, called_ns, due, KEEPING_BATCH_MAX, &reestablish);
    if (count == 0) {
        return false;
    }
    struct buf bytes;
    uint64_t ttl_ms = due[0]->group->ttl_ms;
    struct tenure_item *items = make_items(due, count, reestablish, &bytes);
    const struct tenure_call call = {
        .ns = (const char *)due[0]->ns.base,
        .deadline_ms = call_ms(ttl_ms),
        .ttl_ms = ttl_ms,
        .reestablish = reestablish,
        .items = items,
        .item_count = count,
    };
    struct tenure_reply *reply = NULL;
    pthread_mutex_unlock(&keeper->lock);
    enum tenure_error error = tenure_renew(keeper->client, &call, &reply, NULL);
    free(items);
    buf_deinit(&bytes);
    pthread_mutex_lock(&keeper->lock);
    bool answered = error == TENURE_ERROR_NONE;
    if (answered) {
        take_answers(keeper, due, reply, called_ns, ttl_ms);
    }
    for (unsigned i = 0; i < count && !answered; i++) {
        keeping_not_renewed(&keeper->keeping, due[i], error == TENURE_ERROR_UNKNOWN,
                            tenure_now_ns());
    }
    (void)pthread_cond_broadcast(&keeper->changed);
    sleeper_wake(&keeper->teller_sleeper);
    tenure_reply_free(reply);
    return true;
}

void keeper_renew(struct tenure_keeper *keeper)
{
    while (!keeper->stopping) {
        if (renew_due(keeper) || release_late(keeper)) {
            continue;
        }
        uint64_t at_ns = keeping_due_ns(&keeper->keeping);
        pthread_mutex_unlock(&keeper->lock);
        sleeper_wait(&keeper->renewer_sleeper, at_ns);
        pthread_mutex_lock(&keeper->lock);
    }
}
