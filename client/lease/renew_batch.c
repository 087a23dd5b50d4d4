/* There may be as many groups as leases: a tree finds them, and a heap orders them. */
#include "client/lease/renew_batch.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

/* A renewal is urgent when its lease has less than the TTL divided by this left. */
#define URGENT_PARTS 6u

static bool due_before(const struct heap_node *a, const struct heap_node *b)
{
    return CONTAINER_OF_CONST(a, struct lease_set_entry, due)->due_ns <
           CONTAINER_OF_CONST(b, struct lease_set_entry, due)->due_ns;
}

static struct lease_set_entry *first_of(const struct renew_group *group)
{
    return CONTAINER_OF(heap_min(&group->due), struct lease_set_entry, due);
}

static bool turn_before(const struct heap_node *a, const struct heap_node *b)
{
    return first_of(CONTAINER_OF_CONST(a, struct renew_group, turn))->due_ns <
           first_of(CONTAINER_OF_CONST(b, struct renew_group, turn))->due_ns;
}

void renew_groups_init(struct lease_set *lease_set)
{
    tree_init(&lease_set->groups);
    heap_init(&lease_set->turns, turn_before);
}

void renew_batch_leave(struct lease_set *lease_set, struct lease_set_entry *entry)
{
    struct renew_group *group = entry->group;
    if (group == nullptr) {
        return;
    }
    entry->group = nullptr;
    if (group->due.count > 1) {
        heap_remove(&group->due, &entry->due);
        heap_moved(&lease_set->turns, &group->turn);
        return;
    }
    heap_remove(&lease_set->turns, &group->turn);
    heap_remove(&group->due, &entry->due);
    tree_remove(&lease_set->groups, &group->node);
    heap_deinit(&group->due);
    buf_deinit(&group->id);
    free(group);
}

static struct buf group_id(struct slice ns, uint64_t ttl_ms)
{
    struct buf id;
    buf_init(&id, sizeof ttl_ms + ns.len);
    buf_append_u64(&id, ttl_ms);
    buf_append(&id, ns.base, ns.len);
    return id;
}

static struct renew_group *find_group(const struct lease_set *lease_set, struct slice ns,
                                      uint64_t ttl_ms)
{
    struct buf id = group_id(ns, ttl_ms);
    struct tree_node *node = tree_find(&lease_set->groups, buf_slice(&id));
    buf_deinit(&id);
    return node != nullptr ? CONTAINER_OF(node, struct renew_group, node) : nullptr;
}

void renew_batch_join(struct lease_set *lease_set, struct lease_set_entry *entry, uint64_t ttl_ms)
{
    if (entry->group != nullptr && entry->group->ttl_ms == ttl_ms) {
        return;
    }
    renew_batch_leave(lease_set, entry);
    struct renew_group *group = find_group(lease_set, entry->ns, ttl_ms);
    if (group == nullptr) {
        group = xcalloc(1, sizeof *group);
        group->ttl_ms = ttl_ms;
        group->id = group_id(entry->ns, ttl_ms);
        heap_init(&group->due, due_before);
        heap_node_init(&group->turn);
        tree_insert(&lease_set->groups, &group->node, buf_slice(&group->id));
    }
    entry->group = group;
    entry->due_ns = UINT64_MAX;
    heap_insert(&group->due, &entry->due);
    if (!heap_contains(&group->turn)) {
        heap_insert(&lease_set->turns, &group->turn);
    }
}

void renew_batch_schedule(struct lease_set *lease_set, struct lease_set_entry *entry,
                          uint64_t due_ns)
{
    entry->due_ns = due_ns;
    heap_moved(&entry->group->due, &entry->due);
    heap_moved(&lease_set->turns, &entry->group->turn);
}

static const struct renew_group *next_group(const struct lease_set *lease_set)
{
    const struct heap_node *next = heap_min(&lease_set->turns);
    return next != nullptr ? CONTAINER_OF_CONST(next, struct renew_group, turn) : nullptr;
}

const struct renew_group *renew_batch_of_batch(const struct lease_set *lease_set,
                                               const struct lease_set_batch *batch, uint64_t now_ns)
{
    if (batch->count > 0) {
        return find_group(lease_set, batch->entries[0]->ns, batch->ttl_ms);
    }
    return batch->joins || lease_set_due_ns(lease_set) <= now_ns ? next_group(lease_set) : nullptr;
}

/* Returns true if the entry's renewal needs a request of its own, to carry its permits. */
static bool goes_alone(const struct lease_set_entry *entry)
{
    return entry->lapsed && entry->permits.len > 0;
}

bool renew_batch_pick(const struct renew_group *group, uint64_t now_ns,
                      struct lease_set_batch *batch)
{
    struct lease_set_entry *entry = first_of(group);
    size_t len = batch->len + entry->id.len + entry->meta.len + entry->identity.len;
    len += goes_alone(entry) ? entry->permits.len : 0;
    bool fits = batch->count < LEASE_SET_BATCH_MAX && len <= LEASE_SET_BATCH_LEN_MAX &&
                entry->lapsed == batch->reestablish && !batch->has_permits && !goes_alone(entry);
    if (entry->due_ns > now_ns + ms_to_ns(group->ttl_ms) / LEASE_SET_EARLY_PARTS ||
        (batch->count > 0 && !fits)) {
        return false;
    }
    batch->entries[batch->count++] = entry;
    batch->len = len;
    batch->ttl_ms = group->ttl_ms;
    batch->reestablish = entry->lapsed;
    batch->has_permits = goes_alone(entry);
    return true;
}

uint64_t lease_set_due_ns(const struct lease_set *lease_set)
{
    const struct renew_group *group = next_group(lease_set);
    return group != nullptr ? first_of(group)->due_ns : UINT64_MAX;
}

static bool is_urgent(const struct lease_set_entry *entry, uint64_t ttl_ms, uint64_t at_ns)
{
    return entry->group != nullptr && entry->group->ttl_ms < ttl_ms && entry->due_ns < at_ns &&
           entry->end_ns < at_ns + ms_to_ns(entry->group->ttl_ms) / URGENT_PARTS;
}

bool lease_set_has_urgent(const struct lease_set *lease_set, uint64_t ttl_ms, uint64_t at_ns)
{
    const struct renew_group *group = next_group(lease_set);
    const struct heap_node *ending = heap_min(&lease_set->ends);
    return group != nullptr && ending != nullptr &&
           (is_urgent(first_of(group), ttl_ms, at_ns) ||
            is_urgent(CONTAINER_OF_CONST(ending, struct lease_set_entry, end), ttl_ms, at_ns));
}

/* Picks leases to release because the cluster granted them after this process had stopped relying
 * on them, and returns how many. A key that is being acquired is skipped until the acquire ends,
 * since it may be granted again. */
unsigned lease_set_late(struct lease_set *lease_set, struct lease_set_entry **out_entry,
                        unsigned entries_max)
{
    unsigned count = 0;
    size_t len = 0;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &lease_set->late)
    {
        struct lease_set_entry *entry = CONTAINER_OF(link, struct lease_set_entry, late);
        bool fits =
            count == 0 || (count < entries_max && slice_equal(entry->ns, out_entry[0]->ns) &&
                           len + entry->id.len <= LEASE_SET_BATCH_LEN_MAX);
        if (fits && entry->acquires == 0 && !entry->leaving) {
            list_remove(link);
            entry->leaving = true;
            len += entry->id.len;
            out_entry[count++] = entry;
        }
    }
    return count;
}
