/* Reads. A lease that is dead at the time of the read counts as absent, and its end is reported in
 * the same way whether or not it has been removed yet. */
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/fsm_state.h"

/* Collecting and sorting one lease costs about as much as this many steps of a walk in key
 * order. */
#define SORT_STEPS 8u

/* The arguments of a list query: the filter, the time, and the callback for each match. */
struct listing {
    const struct fsm_filter *filter;
    uint64_t now_ms;
    fsm_view_cb cb;
    void *ctx;
};

/* Counts the expired leases that are still stored and match an owner and a state. */
struct due_count {
    const struct owner *owner; /* count only this owner's leases; NULL: any owner */
    enum lease_state state;    /* count only leases in this state; 0: any state */
    uint64_t count;
};

static struct lease_namespace *namespace_of(const struct fsm *fsm, struct slice ns_name);
static bool last_end(const struct fsm *fsm, const struct lease_namespace *ns, struct slice key,
                     uint64_t *out_ended_ms);
static struct lease_view view_of(const struct lease *lease);
static bool filter_passes(const struct fsm_filter *filter, const struct lease *lease);
static bool find_owner(const struct lease_namespace *ns, const struct fsm_filter *filter,
                       const struct owner **out_owner);
static uint64_t held(const struct lease_namespace *ns, const struct owner *owner,
                     enum lease_state state);
static uint64_t unmarked(const struct lease_namespace *ns, enum lease_state state);
static uint64_t walk_steps(const struct lease_namespace *ns, const struct owner *owner,
                           const struct fsm_filter *filter);
static const struct lease *list_walked(const struct lease_namespace *ns, const struct owner *owner,
                                       const struct listing *listing, uint64_t steps);
static void list_sorted(const struct lease_namespace *ns, const struct owner *owner,
                        const struct listing *listing);
static bool show(const struct listing *listing, const struct lease *lease);
static size_t collect(const struct owner *owner, const struct fsm_filter *filter, uint64_t now_ms,
                      const struct lease **out_leases);
static size_t collect_list(const struct list *head, const struct fsm_filter *filter,
                           uint64_t now_ms, const struct lease **out_leases);
static size_t collect_unpurged(const struct lease_namespace *ns, const struct fsm_filter *filter,
                               uint64_t now_ms, const struct lease **out_leases);
static int compare_keys(const void *a, const void *b);

struct due_search {
    struct slice key_or_prefix;
    bool exact;
    bool found;
};
static bool on_due(void *ctx, struct expiry_node *node);
static bool on_due_counted(void *ctx, struct expiry_node *node);
static bool on_view(void *ctx, const struct lease_view *view);

bool fsm_query_owner(const struct fsm *fsm, struct slice ns_name, struct slice key, uint64_t now_ms,
                     struct lease_view *out_view)
{
    const struct lease_namespace *ns = namespace_of(fsm, ns_name);
    const struct lease *lease = ns == nullptr ? nullptr : lease_find(ns, key);
    if (lease == nullptr || fsm_lease_dead(lease, now_ms)) {
        return false;
    }
    *out_view = view_of(lease);
    return true;
}

bool fsm_query_has_ticket(const struct fsm *fsm, const struct op *op)
{
    const struct lease_namespace *ns = namespace_of(fsm, op->ns);
    return ns != nullptr && ticket_table_find(ns, op->keys[0].key, op->owner) != nullptr;
}

uint64_t fsm_query_written_index(const struct fsm *fsm, struct slice ns_name, struct slice key)
{
    const struct lease_namespace *ns = namespace_of(fsm, ns_name);
    const struct lease *lease = ns == nullptr ? nullptr : lease_find(ns, key);
    return lease == nullptr || fsm_lease_dead(lease, fsm->clock_ms) ? 0 : lease->written_index;
}

bool fsm_query_shows_due(const struct fsm *fsm, struct slice ns_name, struct slice key_or_prefix,
                         bool exact, uint64_t now_ms)
{
    const struct lease_namespace *ns = namespace_of(fsm, ns_name);
    if (ns == nullptr || expiry_first_ms(&ns->due) >= now_ms) {
        return false; /* the usual case: no lease here has expired, so skip the lookup */
    }
    struct due_search search = {.key_or_prefix = key_or_prefix, .exact = exact};
    if (exact) {
        struct lease *lease = lease_find(ns, key_or_prefix);
        return lease != nullptr && lease_expiry_ms(lease) < now_ms && !lease_marked(lease);
    }
    expiry_visit_due(&ns->due, now_ms, on_due, &search);
    return search.found;
}

uint64_t fsm_query_forgotten_token(const struct fsm *fsm)
{
    return fsm_forgotten(fsm).token;
}

bool fsm_query_tombstone(const struct fsm *fsm, struct slice ns_name, struct slice key,
                         struct tombstone_view *out_view)
{
    const struct lease_namespace *ns = namespace_of(fsm, ns_name);
    if (ns == nullptr) {
        return false;
    }
    const struct lease *lease = lease_find(ns, key);
    if (lease != nullptr) {
        if (!fsm_lease_dead(lease, fsm->clock_ms)) {
            return false;
        }
        struct tombstone_end end = fsm_dead_end(lease);
        if (fsm_forgotten_end(fsm, end.ended_ms)) {
            return false;
        }
        *out_view = (struct tombstone_view){
            .owner = end.owner,
            .state = end.state,
            .token = end.token,
            .reason = end.reason,
            .ended_ms = end.ended_ms,
        };
        return true;
    }
    const struct tombstone *tombstone = tombstone_find(ns, key);
    if (tombstone == nullptr || fsm_forgotten_end(fsm, tombstone->ended_ms)) {
        return false;
    }
    *out_view = (struct tombstone_view){
        .owner = tombstone_owner(tombstone),
        .state = (enum lease_state)tombstone->state,
        .token = tombstone->token,
        .reason = (enum end_reason)tombstone->reason,
        .ended_ms = tombstone->ended_ms,
    };
    return true;
}

uint64_t fsm_query_unowned_since(const struct fsm *fsm, struct slice ns, struct slice key)
{
    return fsm_unowned_since(fsm, namespace_of(fsm, ns), key);
}

uint64_t fsm_unowned_since(const struct fsm *fsm, const struct lease_namespace *ns,
                           struct slice key)
{
    uint64_t since_ms = fsm->lost_ms;
    uint64_t ended_ms = 0;
    if (ns != nullptr) {
        since_ms = max_u64(since_ms, ns->purged_ms);
    }
    if (ns == nullptr || !last_end(fsm, ns, key, &ended_ms)) {
        ended_ms = fsm_forgotten(fsm).until_ms;
    }
    return max_u64(since_ms, ended_ms);
}

void fsm_query_list(const struct fsm *fsm, const struct fsm_filter *filter, uint64_t now_ms,
                    fsm_view_cb cb, void *ctx)
{
    struct listing listing = {.filter = filter, .now_ms = now_ms, .cb = cb, .ctx = ctx};
    const struct lease_namespace *ns = namespace_of(fsm, filter->ns);
    const struct owner *owner = nullptr;
    if (ns == nullptr || !find_owner(ns, filter, &owner)) {
        return;
    }
    const struct lease *last = list_walked(ns, owner, &listing, walk_steps(ns, owner, filter));
    if (last != nullptr) {
        struct fsm_filter rest = *filter;
        rest.after = lease_key(last);
        listing.filter = &rest;
        list_sorted(ns, owner, &listing);
    }
}

/* Usually takes the count from the stored counters, and subtracts the leases that have ended but
 * are still stored. It has to scan if the filter restricts keys, or names an owner while leases of
 * a purge or release_all await removal in the namespace. */
uint64_t fsm_query_count(const struct fsm *fsm, const struct fsm_filter *filter, uint64_t now_ms)
{
    const struct lease_namespace *ns = namespace_of(fsm, filter->ns);
    const struct owner *owner = nullptr;
    if (ns == nullptr || !find_owner(ns, filter, &owner)) {
        return 0;
    }
    if (filter->prefix.len == 0 && filter->after.base == nullptr &&
        (owner == nullptr || ns->marked == 0)) {
        struct due_count due = {.owner = owner, .state = filter->state};
        expiry_visit_due(&ns->due, now_ms, on_due_counted, &due);
        return (owner == nullptr ? unmarked(ns, filter->state) : held(ns, owner, filter->state)) -
               due.count;
    }
    if (owner != nullptr) {
        return collect(owner, filter, now_ms, nullptr);
    }
    uint64_t count = 0;
    const struct listing listing = {
        .filter = filter, .now_ms = now_ms, .cb = on_view, .ctx = &count};
    (void)list_walked(ns, nullptr, &listing, UINT64_MAX);
    return count;
}

struct slice fsm_query_next_namespace(const struct fsm *fsm, struct slice after)
{
    const struct tree *namespaces = &fsm->table.namespaces;
    struct tree_node *node =
        after.len == 0 ? tree_first(namespaces) : tree_find_after(namespaces, after);
    while (node != nullptr && CONTAINER_OF(node, struct lease_namespace, node)->leases.count == 0) {
        node = tree_next(node);
    }
    return node == nullptr ? (struct slice){0} : tree_key(node);
}

static struct lease_namespace *namespace_of(const struct fsm *fsm, struct slice ns_name)
{
    return namespace_find(&fsm->table, ns_name);
}

/* Outputs the time at which the last lease of an absent key ended. Returns false if no end is
 * remembered. */
static bool last_end(const struct fsm *fsm, const struct lease_namespace *ns, struct slice key,
                     uint64_t *out_ended_ms)
{
    const struct lease *lease = lease_find(ns, key);
    if (lease != nullptr) {
        CHECK(fsm_lease_dead(lease, fsm->clock_ms));
        *out_ended_ms = fsm_dead_end(lease).ended_ms;
        return !fsm_forgotten_end(fsm, *out_ended_ms);
    }
    const struct tombstone *tombstone = tombstone_find(ns, key);
    if (tombstone == nullptr) {
        return false;
    }
    *out_ended_ms = tombstone->ended_ms;
    return !fsm_forgotten_end(fsm, *out_ended_ms);
}

static struct lease_view view_of(const struct lease *lease)
{
    return (struct lease_view){
        .ns = namespace_name(lease_namespace(lease)),
        .key = lease_key(lease),
        .owner = owner_name(lease->owner),
        .state = lease->state,
        .ttl_ms = lease->ttl_ms,
        .expiry_ms = lease_expiry_ms(lease),
        .token = lease->token,
        .since_ms = lease->since_ms,
        .meta = lease_meta(lease),
        .identity = lease_identity(lease),
    };
}

/* Returns true if the lease matches the filter's state and key prefix, and its key is greater than
 * the filter's `after`. Ignores the filter's owner. */
static bool filter_passes(const struct fsm_filter *filter, const struct lease *lease)
{
    return (filter->state == 0 || filter->state == lease->state) &&
           slice_starts_with(lease_key(lease), filter->prefix) &&
           (filter->after.base == nullptr || slice_compare(lease_key(lease), filter->after) > 0);
}

/* Looks up the filter's owner, or outputs NULL if the filter has none. Returns false if that owner
 * does not exist, so that no lease can match. */
static bool find_owner(const struct lease_namespace *ns, const struct fsm_filter *filter,
                       const struct owner **out_owner)
{
    *out_owner = filter->owner.base == nullptr ? nullptr : owner_find(ns, filter->owner);
    return filter->owner.base == nullptr || *out_owner != nullptr;
}

/* Counts the stored leases in `state` (0: either) of one owner, or of the namespace if `owner` is
 * NULL. Includes leases that have ended but await removal. */
static uint64_t held(const struct lease_namespace *ns, const struct owner *owner,
                     enum lease_state state)
{
    uint64_t own = owner != nullptr ? owner->own_count : ns->own_count;
    uint64_t del = owner != nullptr ? owner_del_count(owner) : ns->del_count;
    return (state == LEASE_STATE_DEL ? 0 : own) + (state == LEASE_STATE_OWN ? 0 : del);
}

/* Counts the leases in `state` (0: any) that no purge or release_all has ended, including expired
 * ones. The stored count of ended leases does not tell the states apart, so while a purge's leases
 * await removal this scans the leases granted after it. */
static uint64_t unmarked(const struct lease_namespace *ns, enum lease_state state)
{
    uint64_t all = ns->leases.count - ns->marked;
    if (state == 0) {
        return all;
    }
    const struct fsm_filter filter = {.state = LEASE_STATE_DEL};
    uint64_t del = ns->purge_upto == 0 ? ns->del_count : collect_unpurged(ns, &filter, 0, nullptr);
    return state == LEASE_STATE_DEL ? del : all - del;
}

/* Returns how many keys a listing should walk before it switches to list_sorted. Walking in key
 * order is faster for dense matches, and collecting from the owners' lists and sorting is faster
 * for sparse ones. The density is unknown, so a listing walks for as long as collecting would take,
 * which costs at most twice the cheaper method. */
static uint64_t walk_steps(const struct lease_namespace *ns, const struct owner *owner,
                           const struct fsm_filter *filter)
{
    if (owner == nullptr && ns->marked == 0 && (filter->state == 0 || filter->prefix.len > 0)) {
        return UINT64_MAX; /* a prefix says where to walk */
    }
    uint64_t owners = owner == nullptr && ns->purge_upto == 0 ? ns->owners.count : 1;
    return owners + min_u64(held(ns, owner, filter->state), unmarked(ns, 0)) * SORT_STEPS;
}

/* Lists matches by walking at most `steps` keys in order. Returns the last lease visited if the
 * steps ran out, or NULL if the listing is finished. */
static const struct lease *list_walked(const struct lease_namespace *ns, const struct owner *owner,
                                       const struct listing *listing, uint64_t steps)
{
    const struct fsm_filter *filter = listing->filter;
    bool after = filter->after.base != nullptr && slice_compare(filter->after, filter->prefix) >= 0;
    struct key_order_walk walk = after ? key_order_after(&ns->leases, filter->after)
                                       : key_order_from(&ns->leases, filter->prefix);
    const struct lease *passed = nullptr;
    for (const struct lease *lease; (lease = key_order_next(&walk)) != nullptr; passed = lease) {
        if (steps-- == 0) {
            return passed;
        }
        if (!slice_starts_with(lease_key(lease), filter->prefix)) {
            return nullptr; /* every later key is beyond the prefix too */
        }
        bool wanted = (owner == nullptr || lease->owner == owner) &&
                      !fsm_lease_dead(lease, listing->now_ms) && filter_passes(filter, lease);
        if (wanted && !show(listing, lease)) {
            return nullptr;
        }
    }
    return nullptr;
}

static void list_sorted(const struct lease_namespace *ns, const struct owner *owner,
                        const struct listing *listing)
{
    const struct fsm_filter *filter = listing->filter;
    uint64_t room = min_u64(held(ns, owner, filter->state), unmarked(ns, 0));
    if (room == 0) {
        return;
    }
    const struct lease **leases = xmalloc(room * sizeof(const struct lease *));
    size_t count = 0;
    if (owner != nullptr) {
        count = collect(owner, filter, listing->now_ms, leases);
    } else if (ns->purge_upto != 0) {
        count = collect_unpurged(ns, filter, listing->now_ms, leases);
    } else {
        for (struct tree_node *node = tree_first(&ns->owners); node != nullptr;
             node = tree_next(node)) {
            count += collect(CONTAINER_OF(node, struct owner, node), filter, listing->now_ms,
                             leases + count);
        }
    }
    qsort(leases, count, sizeof(const struct lease *), compare_keys);
    for (size_t i = 0; i < count && show(listing, leases[i]); i++) {
    }
    free(leases);
}

/* Passes a lease to the listing's callback. Returns false if the callback wants no more. */
static bool show(const struct listing *listing, const struct lease *lease)
{
    struct lease_view view = view_of(lease);
    return listing->cb(listing->ctx, &view);
}

/* Stores the owner's live leases that match the filter in `out_leases`, unsorted, and returns their
 * number. Only counts them if `out_leases` is NULL. */
static size_t collect(const struct owner *owner, const struct fsm_filter *filter, uint64_t now_ms,
                      const struct lease **out_leases)
{
    size_t count = 0;
    if (filter->state != LEASE_STATE_DEL) {
        count += collect_list(&owner->own, filter, now_ms, out_leases);
    }
    if (filter->state != LEASE_STATE_OWN && owner->del != nullptr) {
        count += collect_list(&owner->del->leases, filter, now_ms,
                              out_leases == nullptr ? nullptr : out_leases + count);
    }
    return count;
}

/* Returns 1 if the lease is live and matches the filter, and then stores it in out_leases[idx]
 * unless `out_leases` is NULL. Otherwise returns 0. */
static size_t collect_one(const struct lease *lease, const struct fsm_filter *filter,
                          uint64_t now_ms, const struct lease **out_leases, size_t idx)
{
    if (fsm_lease_dead(lease, now_ms) || !filter_passes(filter, lease)) {
        return 0;
    }
    if (out_leases != nullptr) {
        out_leases[idx] = lease;
    }
    return 1;
}

/* Collects the matches from one of an owner's lists of leases, and returns their number. Walks
 * backwards, and stops at the first lease that a purge or release_all has ended, because such
 * leases form a prefix of the list. */
static size_t collect_list(const struct list *head, const struct fsm_filter *filter,
                           uint64_t now_ms, const struct lease **out_leases)
{
    size_t count = 0;
    for (const struct list *link = head->prev; link != head; link = link->prev) {
        const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, owner_link);
        if (lease_marked(lease)) {
            break;
        }
        count += collect_one(lease, filter, now_ms, out_leases, count);
    }
    return count;
}

static size_t collect_unpurged(const struct lease_namespace *ns, const struct fsm_filter *filter,
                               uint64_t now_ms, const struct lease **out_leases)
{
    size_t count = 0;
    const struct list *head = &ns->by_token;
    for (const struct list *link = head->prev; link != head; link = link->prev) {
        const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, token_link);
        if (lease->token <= ns->purge_upto) {
            break;
        }
        count += collect_one(lease, filter, now_ms, out_leases, count);
    }
    return count;
}

static int compare_keys(const void *a, const void *b)
{
    const struct lease *const *x = a;
    const struct lease *const *y = b;
    return slice_compare(lease_key(*x), lease_key(*y));
}

static bool on_due(void *ctx, struct expiry_node *node)
{
    struct due_search *search = ctx;
    const struct lease *lease = lease_of_due_node(node);
    if (!lease_marked(lease) && slice_starts_with(lease_key(lease), search->key_or_prefix)) {
        search->found = true;
    }
    return !search->found;
}

static bool on_due_counted(void *ctx, struct expiry_node *node)
{
    struct due_count *due = ctx;
    const struct lease *lease = lease_of_due_node(node);
    due->count += !lease_marked(lease) && (due->owner == nullptr || due->owner == lease->owner) &&
                  (due->state == 0 || due->state == lease->state);
    return true;
}

static bool on_view(void *ctx, const struct lease_view *)
{
    uint64_t *count = ctx;
    (*count)++;
    return true;
}
