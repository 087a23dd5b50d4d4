/* tenure_client_shutdown(). All steps share one deadline. The keeper stops first, so that no
 * renewal can follow a release. A lease that lapses while it waits for its turn is still claimed
 * for its teardown, unless another owner has it by then. */
#include <stdlib.h>

#include "client/keeper/keeper.h"
#include "client/rpc/base/process.h"
#include "client/rpc/client.h"
#include "client/rpc/pipeline.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define PAUSE_NS (50 * NS_PER_MS) /* pause before repeating a request whose reply was lost */

struct ending {
    struct tenure_client *client;
    const struct tenure_shutdown *how;
    uint64_t end_ns;
    /* The number of leases and teardown markers that the shutdown could not release, and that will
     * expire with their TTL. */
    size_t left;
};

/* Returns the timeout for the next call, or 0 if no time is left for one. */
static uint64_t left_ms(const struct ending *ending)
{
    uint64_t ms = sub_or_zero_u64(ending->end_ns, tenure_now_ns()) / NS_PER_MS;
    return ms < DEADLINE_MS_MIN ? 0 : min_u64(ms, DEADLINE_MS_MAX);
}

/* Returns true if this outcome shows that the owner no longer has a lease on the key. */
static bool is_gone(enum tenure_outcome_kind kind)
{
    return kind == TENURE_OUTCOME_RELEASED || kind == TENURE_OUTCOME_NOT_OWNER ||
           kind == TENURE_OUTCOME_HELD;
}

/* Returns true if `outcome` is a STALE refusal that names our own lease under a newer token. That
 * happens when a take or claim whose reply was lost was granted a token that the keeper never
 * learned. */
static bool has_newer_token(const struct lease_set_entry *entry, uint64_t token,
                            const struct tenure_outcome *outcome)
{
    return outcome->kind == TENURE_OUTCOME_STALE && entry->unsettled != 0 &&
           outcome->holder.state == TENURE_STATE_OWN && outcome->holder.token > token;
}

/* --- with its sandbox ------------------------------------------------------------------------- */

/* Begins the teardown of a held lease. The claim names the lease's token, so that it cannot hit a
 * lease that another process holds under our owner name. If the lease has lapsed, it claims without
 * a token. Returns NULL on failure, and sets *out_gone if another owner has the key. */
static struct tenure_teardown *claim(const struct ending *ending,
                                     const struct lease_set_entry *entry, bool *out_gone)
{
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    struct tenure_item item = {
        .key = (const char *)entry->key.base, .has_if_token = true, .if_token = entry->token};
    struct tenure_call call = {.ns = (const char *)entry->ns.base,
                               .ttl_ms = entry->group->ttl_ms,
                               .items = &item,
                               .item_count = 1};
    *out_gone = false;
    while ((call.deadline_ms = left_ms(ending)) != 0 &&
           tenure_teardown_begin(ending->client, &call, &teardown, &reply, nullptr) ==
               TENURE_ERROR_NONE) {
        const struct tenure_outcome *outcome = &reply->outcomes[0];
        bool lapsed = outcome->kind == TENURE_OUTCOME_LAPSED && item.has_if_token;
        bool again = lapsed || has_newer_token(entry, item.if_token, outcome);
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

static void tear_down(struct ending *ending, const struct lease_set_entry *entry)
{
    bool gone = false;
    struct tenure_teardown *teardown = claim(ending, entry, &gone);
    if (teardown != nullptr) {
        ending->how->stop(ending->how->ctx, (const char *)entry->ns.base,
                          (const char *)entry->key.base, ending->end_ns);
        uint64_t ms = max_u64(left_ms(ending), DEADLINE_MS_MIN);
        gone = tenure_teardown_end(teardown, ms, nullptr) == TENURE_ERROR_NONE;
    }
    ending->left += gone ? 0 : 1;
}

/* --- releasing without a teardown ------------------------------------------------------------- */

/* The state of releasing all of a keeper's leases at shutdown. The leases are sorted by namespace,
 * and each has one item in a release call. */
struct releases {
    struct ending *ending;
    /* The leases to release. An element is set to NULL once its lease needs no more requests. */
    struct lease_set_entry **leases;
    struct tenure_item *items;
    size_t count;
    struct pipeline_call *calls;
    bool unanswered;
};

/* Handles the result of one release call. A release whose reply was lost stays in the list and is
 * repeated, which is safe because it names its token. */
static void on_released(void *ctx, size_t idx, enum tenure_error error,
                        const struct tenure_reply *reply)
{
    struct releases *releases = ctx;
    const struct tenure_call *call = &releases->calls[idx].call;
    size_t first = (size_t)(call->items - releases->items);
    if (error == TENURE_ERROR_UNKNOWN) {
        releases->unanswered = true;
        return;
    }
    for (size_t i = 0; i < call->item_count; i++) {
        struct tenure_item *item = &releases->items[first + i];
        if (reply != nullptr &&
            has_newer_token(releases->leases[first + i], item->if_token, &reply->outcomes[i])) {
            item->if_token = reply->outcomes[i].holder.token;
            continue;
        }
        releases->ending->left -= reply != nullptr && is_gone(reply->outcomes[i].kind) ? 1 : 0;
        releases->leases[first + i] = nullptr;
    }
}

/* Removes the finished leases from the list and splits the rest into calls. Returns the number of
 * calls. */
static size_t plan_releases(struct releases *releases, uint64_t deadline_ms)
{
    struct tenure_call *call = nullptr;
    size_t call_count = 0;
    size_t count = 0;
    size_t len = 0;
    for (size_t i = 0; i < releases->count; i++) {
        struct lease_set_entry *entry = releases->leases[i];
        if (entry == nullptr) {
            continue;
        }
        if (call == nullptr || call->item_count == LEASE_SET_BATCH_MAX ||
            len > LEASE_SET_BATCH_LEN_MAX || !slice_equal(slice_text(call->ns), entry->ns)) {
            releases->calls[call_count] =
                (struct pipeline_call){.method = PROTO_METHOD_RELEASE,
                                       .call = {.ns = (const char *)entry->ns.base,
                                                .deadline_ms = deadline_ms,
                                                .items = &releases->items[count]}};
            call = &releases->calls[call_count++].call;
            len = 0;
        }
        releases->leases[count] = entry;
        releases->items[count++] = releases->items[i];
        call->item_count++;
        len += entry->id.len;
    }
    releases->count = count;
    return call_count;
}

/* Releases the leases of all namespaces with pipelined requests on one connection, retrying until
 * the deadline. Overwrites `leases`. */
static void release_all(struct ending *ending, struct lease_set_entry **leases, size_t count)
{
    const struct io *io = ending->client->io;
    struct releases releases = {.ending = ending, .leases = leases, .count = count};
    releases.items = xcalloc(count + 1, sizeof *releases.items);
    releases.calls = xcalloc(count + 1, sizeof *releases.calls);
    for (size_t i = 0; i < count; i++) {
        releases.items[i] = (struct tenure_item){.key = (const char *)leases[i]->key.base,
                                                 .has_if_token = true,
                                                 .if_token = leases[i]->token};
    }
    ending->left += count;
    uint64_t ms = 0;
    size_t call_count = 0;
    while ((ms = left_ms(ending)) != 0 && (call_count = plan_releases(&releases, ms)) > 0) {
        releases.unanswered = false;
        pipeline_run(ending->client, releases.calls, call_count, on_released, &releases);
        if (releases.unanswered) {
            (void)io->await(io->ctx, -1, 0, min_u64(tenure_now_ns() + PAUSE_NS, ending->end_ns));
        }
    }
    free(releases.calls);
    free(releases.items);
}

/* --- all of it -------------------------------------------------------------------------------- */

/* Returns a new array of the leases that are held now, sorted by namespace. The caller holds the
 * lock. */
static struct lease_set_entry **list_held(const struct lease_set *lease_set, size_t *out_count)
{
    struct lease_set_entry **leases =
        xcalloc(lease_set->all.count + 1, sizeof(struct lease_set_entry *));
    size_t count = 0;
    uint64_t now_ns = tenure_now_ns();
    for (struct tree_node *node = tree_first(&lease_set->all); node != nullptr;
         node = tree_next(node)) {
        struct lease_set_entry *entry = CONTAINER_OF(node, struct lease_set_entry, node);
        if (lease_set_believes(entry, now_ns)) {
            leases[count++] = entry;
        }
    }
    *out_count = count;
    return leases;
}

/* Tells an embedded node, which has the voters stay until the sandboxes are stopped. */
static void tell_host(const struct ending *ending, int change)
{
    struct client_host *host = ending->client->host;
    if (host != nullptr && ending->how->stop != nullptr) {
        host->on_shutdown(host, change);
    }
}

/* Stops the keeper, then releases or tears down its leases. Returns false if its threads did not
 * stop before the deadline. */
static bool end_keeper(struct ending *ending, struct tenure_keeper *keeper)
{
    size_t count = 0;
    tell_host(ending, 1);
    bool stopped = keeper_stop(keeper, ending->end_ns);
    keeper_lock(keeper);
    struct lease_set_entry **leases = list_held(&keeper->lease_set, &count);
    keeper_unlock(keeper);
    if (!stopped) {
        ending->left = count;
    } else if (ending->how->stop == nullptr) {
        release_all(ending, leases, count);
    } else {
        for (size_t i = 0; i < count; i++) {
            tear_down(ending, leases[i]);
        }
    }
    tell_host(ending, -1);
    free(leases);
    return stopped;
}

size_t tenure_client_shutdown(struct tenure_client **client, struct tenure_keeper **keeper,
                              const struct tenure_shutdown *how)
{
    static const struct tenure_shutdown defaults = {};
    how = how != nullptr ? how : &defaults;
    uint64_t length_ms = how->deadline_ms != 0 ? how->deadline_ms : (*client)->deadline_ms;
    struct ending ending = {.client = *client,
                            .how = how,
                            .end_ns = tenure_now_ns() + ms_to_ns(min_u64(length_ms, TTL_MS_MAX))};
    if (keeper != nullptr && *keeper != nullptr) {
        if ((*keeper)->process == process_stamp() && !end_keeper(&ending, *keeper)) {
            return ending.left;
        }
        tenure_keeper_destroy(*keeper);
        *keeper = nullptr;
    }
    tenure_client_destroy(*client);
    *client = nullptr;
    return ending.left;
}
