/* Reads of permits and tickets. Those that have ended at the time of the read are left out, whether
 * or not they have been removed yet. */
#include "fsm/fsm_state.h"

static const struct semaphore *semaphore_of(const struct fsm *fsm, struct slice ns_name,
                                            struct slice key);
static const struct tally_node *live_holder(const struct tally_node *node, uint64_t now_ms);
static const struct tally_node *live_waiter(const struct tally_node *node, uint64_t now_ms);
static void add_shares(const struct semaphore *semaphore, uint64_t now_ms, struct key_view *view);
static struct share_view holder_view(const struct tally_node *node);
static struct share_view waiter_view(const struct tally_node *node);

void fsm_query_describe(const struct fsm *fsm, struct slice ns, struct slice key, uint64_t now_ms,
                        struct key_view *out_view)
{
    *out_view = (struct key_view){.limit = PERMIT_ALL};
    out_view->has_lease = fsm_query_owner(fsm, ns, key, now_ms, &out_view->lease);
    if (out_view->has_lease) {
        out_view->used = PERMIT_ALL;
        const struct permit_set *set =
            lease_permits(lease_find(namespace_find(&fsm->table, ns), key));
        for (uint32_t i = 0; set != nullptr && i < set->count; i++) {
            out_view->permits[out_view->permit_count++] = held_permit_request(&set->permits[i]);
        }
    }
    const struct semaphore *semaphore = semaphore_of(fsm, ns, key);
    if (semaphore != nullptr) {
        add_shares(semaphore, now_ms, out_view);
    }
}

void fsm_query_shares(const struct fsm *fsm, const struct share_filter *filter, uint64_t now_ms,
                      fsm_share_cb cb, void *ctx)
{
    const struct semaphore *semaphore = semaphore_of(fsm, filter->ns, filter->key);
    if (semaphore == nullptr) {
        return;
    }
    const struct tally_node *holder =
        live_holder(tally_after(&semaphore->holders, filter->after), now_ms);
    const struct tally_node *waiter =
        live_waiter(tally_after(&semaphore->queue, filter->after), now_ms);
    while (holder != nullptr || waiter != nullptr) {
        struct share_view view;
        if (waiter == nullptr || (holder != nullptr && holder->number < waiter->number)) {
            view = holder_view(holder);
            holder = live_holder(tally_next(holder), now_ms);
        } else {
            view = waiter_view(waiter);
            waiter = live_waiter(tally_next(waiter), now_ms);
        }
        if (!cb(ctx, &view)) {
            return;
        }
    }
}

void fsm_query_queues(const struct fsm *fsm, const struct fsm_filter *filter, uint64_t now_ms,
                      fsm_queue_cb cb, void *ctx)
{
    const struct lease_namespace *ns = namespace_find(&fsm->table, filter->ns);
    if (ns == nullptr) {
        return;
    }
    bool after = filter->after.base != nullptr && slice_compare(filter->after, filter->prefix) >= 0;
    const struct tree_node *node = after ? tree_find_after(&ns->semaphores, filter->after)
                                         : tree_find_from(&ns->semaphores, filter->prefix);
    for (; node != nullptr && slice_starts_with(tree_key(node), filter->prefix);
         node = tree_next(node)) {
        struct key_view view;
        fsm_query_describe(fsm, filter->ns, tree_key(node), now_ms, &view);
        if (view.holders + view.waiting > 0 && !cb(ctx, tree_key(node), &view)) {
            return;
        }
    }
}

bool fsm_query_describe_shows_due(const struct fsm *fsm, struct slice ns, struct slice key,
                                  uint64_t now_ms)
{
    const struct semaphore *semaphore = semaphore_of(fsm, ns, key);
    return fsm_query_shows_due(fsm, ns, key, true, now_ms) ||
           (semaphore != nullptr && (tally_total(&semaphore->holders).expiry_ms < now_ms ||
                                     tally_total(&semaphore->queue).expiry_ms < now_ms));
}

static const struct semaphore *semaphore_of(const struct fsm *fsm, struct slice ns_name,
                                            struct slice key)
{
    const struct lease_namespace *ns = namespace_find(&fsm->table, ns_name);
    return ns == nullptr ? nullptr : semaphore_find(ns, key);
}

/* Returns the first permit from `node` on whose lease is live, or NULL. */
static const struct tally_node *live_holder(const struct tally_node *node, uint64_t now_ms)
{
    while (node != nullptr && fsm_lease_dead(held_permit_of(node)->lease, now_ms)) {
        node = tally_next(node);
    }
    return node;
}

/* Returns the first ticket from `node` on that has not expired, or NULL. */
static const struct tally_node *live_waiter(const struct tally_node *node, uint64_t now_ms)
{
    while (node != nullptr && node->own.expiry_ms < now_ms) {
        node = tally_next(node);
    }
    return node;
}

/* Adds the live permits and tickets to the view. The stored sums serve unless some have ended. */
static void add_shares(const struct semaphore *semaphore, uint64_t now_ms, struct key_view *view)
{
    const struct tally_node *holder = live_holder(tally_after(&semaphore->holders, 0), now_ms);
    const struct tally_node *waiter = live_waiter(tally_after(&semaphore->queue, 0), now_ms);
    if (holder != nullptr || waiter != nullptr) {
        view->since_ms = min_u64(holder != nullptr ? holder_view(holder).since_ms : UINT64_MAX,
                                 waiter != nullptr ? waiter_view(waiter).since_ms : UINT64_MAX);
    }
    struct tally_sum held = tally_total(&semaphore->holders);
    if (held.expiry_ms < now_ms || semaphore->ns->marked > 0) {
        for (held = tally_sum_empty(); holder != nullptr;
             holder = live_holder(tally_next(holder), now_ms)) {
            held = tally_sum_add(held, holder->own);
        }
    }
    struct tally_sum queued = tally_total(&semaphore->queue);
    if (queued.expiry_ms < now_ms) {
        for (queued = tally_sum_empty(); waiter != nullptr;
             waiter = live_waiter(tally_next(waiter), now_ms)) {
            queued = tally_sum_add(queued, waiter->own);
        }
    }
    view->used += held.weight;
    view->holders = held.count;
    view->waiting = queued.count;
    view->limit = min_u64(held.limit, queued.limit);
}

static struct share_view holder_view(const struct tally_node *node)
{
    const struct held_permit *held = held_permit_of(node);
    return (struct share_view){
        .number = node->number,
        .key = lease_key(held->lease),
        .owner = owner_name(held->lease->owner),
        .state = held->lease->state,
        .token = held->lease->token,
        .weight = node->own.weight,
        .limit = node->own.limit,
        .since_ms = held->since_ms,
        .expiry_ms = node->own.expiry_ms,
    };
}

static struct share_view waiter_view(const struct tally_node *node)
{
    const struct ticket *ticket = ticket_place_of(node)->ticket;
    return (struct share_view){
        .waiting = true,
        .number = node->number,
        .key = ticket->record.key,
        .owner = ticket->record.owner,
        .weight = node->own.weight,
        .limit = node->own.limit,
        .since_ms = ticket->record.since_ms,
        .expiry_ms = node->own.expiry_ms,
        .blocked_key = semaphore_key(ticket_last_place(ticket)->semaphore),
    };
}
