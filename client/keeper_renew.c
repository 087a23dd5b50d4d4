/* Renews what is due, many leases in one call, and lets go of what came too late.
 *
 * The table's part in a call of 10,000 leases takes milliseconds, before and after it. It is done
 * in slices, between which others get the lock: neither a loss nor "is it still mine" waits for the
 * whole. To a lease that looks like a call which takes a little longer. */
#include <stdlib.h>

#include "client/belief.h"
#include "client/keeper.h"
#include "fsm/base/units.h"

#define CALLS_TTL   3u               /* a renewal ends before the next one is due */
#define SLICE_COUNT 512u             /* leases: a quarter of a millisecond */
#define PATIENCE_NS (20 * NS_PER_MS) /* four times what all slices take alone */

/* One call. Its keys stay as long as it is under way; what an acquire may replace meanwhile is
 * copied. */
struct renewal {
    struct keeping_batch batch;
    uint64_t called_ns;
    struct buf items;    /* struct tenure_item, one for each of the batch */
    struct buf attached; /* metadata and identity of each, if it is to be established again */
};

static void add_item(struct renewal *renewal, const struct kept *kept)
{
    struct tenure_item item = {
        .key = (const char *)kept->key.base, .has_if_token = true, .if_token = kept->token};
    if (renewal->batch.reestablish) {
        item.meta_len = kept->meta.len;
        item.identity_len = kept->identity.len;
        buf_append(&renewal->attached, kept->meta.base, kept->meta.len);
        buf_append(&renewal->attached, kept->identity.base, kept->identity.len);
    }
    buf_append(&renewal->items, &item, sizeof item);
}

/* On a machine that is overloaded each waiter takes long to wake: then renewing comes first. */
static void end_slice(struct tenure_keeper *keeper, uint64_t began_ns)
{
    if (tenure_now_ns() - began_ns < PATIENCE_NS) {
        keeper_give_way(keeper);
    }
}

/* The lock is held, but between slices. */
static void gather(struct tenure_keeper *keeper, struct renewal *renewal)
{
    struct keeping_batch *batch = &renewal->batch;
    for (;;) {
        unsigned more = keeping_due(&keeper->keeping, tenure_now_ns(), SLICE_COUNT, batch);
        for (unsigned i = batch->count - more; i < batch->count; i++) {
            add_item(renewal, batch->kept[i]);
        }
        if (more < SLICE_COUNT) {
            return;
        }
        end_slice(keeper, renewal->called_ns);
    }
}

/* When all are there, so that nothing moves any more. */
static const struct tenure_item *finish_items(struct renewal *renewal)
{
    CHECK(!buf_overflown(&renewal->items) && !buf_overflown(&renewal->attached));
    struct tenure_item *items = (struct tenure_item *)(void *)renewal->items.base;
    size_t at = 0;
    for (unsigned i = 0; i < renewal->batch.count; i++) {
        items[i].meta = items[i].meta_len > 0 ? renewal->attached.base + at : NULL;
        at += items[i].meta_len;
        items[i].identity = items[i].identity_len > 0 ? renewal->attached.base + at : NULL;
        at += items[i].identity_len;
    }
    return items;
}

/* The lock is held, but between slices. `reply` counts where there was no error. */
static void take_answers(struct tenure_keeper *keeper, const struct renewal *renewal,
                         enum tenure_error error, const struct tenure_reply *reply)
{
    const struct keeping_batch *batch = &renewal->batch;
    struct slice owner = slice_text(tenure_client_owner(keeper->client));
    uint64_t began_ns = tenure_now_ns();
    for (unsigned i = 0; i < batch->count; i++) {
        struct kept *kept = batch->kept[i];
        if (i > 0 && i % SLICE_COUNT == 0) {
            end_slice(keeper, began_ns);
        }
        if (error != TENURE_ERROR_NONE) {
            keeping_not_renewed(&keeper->keeping, kept, error == TENURE_ERROR_UNKNOWN,
                                tenure_now_ns());
            continue;
        }
        struct outcome outcome;
        struct holding_answer answer;
        belief_of(&reply->outcomes[i], renewal->called_ns, batch->ttl_ms, &outcome, &answer);
        answer.number = kept->renewal;
        answer.owner = owner;
        keeping_renewed(&keeper->keeping, kept, &answer, tenure_now_ns());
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
    keeper_unlock(keeper);
    (void)tenure_release(keeper->client, &call, &reply, NULL);
    free(items);
    tenure_reply_free(reply);
    keeper_lock_first(keeper);
    for (unsigned i = 0; i < count; i++) {
        keeping_late_ended(&keeper->keeping, late[i]);
    }
    (void)pthread_cond_broadcast(&keeper->changed);
    return true;
}

/* One call for those who are due. The lock is held, but meanwhile. False: nobody is. */
static bool renew_due(struct tenure_keeper *keeper)
{
    struct renewal renewal = {.batch = {.kept = keeper->due}, .called_ns = tenure_now_ns()};
    const struct keeping_batch *batch = &renewal.batch;
    buf_init(&renewal.items, KEEPING_BATCH_MAX * sizeof(struct tenure_item));
    buf_init(&renewal.attached, KEEPING_BATCH_LEN_MAX);
    gather(keeper, &renewal);
    if (batch->count == 0) {
        return false;
    }
    keeper_unlock(keeper);
    const struct tenure_call call = {
        .ns = (const char *)batch->kept[0]->ns.base,
        .deadline_ms = call_ms(batch->ttl_ms),
        .ttl_ms = batch->ttl_ms,
        .reestablish = batch->reestablish,
        .items = finish_items(&renewal),
        .item_count = batch->count,
    };
    struct tenure_reply *reply = NULL;
    enum tenure_error error = tenure_renew(keeper->client, &call, &reply, NULL);
    buf_deinit(&renewal.items);
    buf_deinit(&renewal.attached);
    keeper_lock_first(keeper);
    take_answers(keeper, &renewal, error, reply);
    (void)pthread_cond_broadcast(&keeper->changed);
    keeper_unlock(keeper);
    sleeper_wake(&keeper->teller_sleeper);
    tenure_reply_free(reply); /* megabytes go back to the kernel */
    keeper_lock_first(keeper);
    return true;
}

void keeper_renew(struct tenure_keeper *keeper)
{
    while (!keeper->stopping) {
        if (renew_due(keeper) || release_late(keeper)) {
            continue;
        }
        uint64_t at_ns = keeping_due_ns(&keeper->keeping);
        keeper_unlock(keeper);
        sleeper_wait(&keeper->renewer_sleeper, at_ns);
        keeper_lock_first(keeper);
    }
}
