/* There may be as many groups as leases: a tree finds them, and a heap orders them. */
#include "client/lease/renew_batch.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

static bool due_before(const struct heap_node *a, const struct heap_node *b)
{
    return CONTAINER_OF_CONST(a, struct kept, due)->due_ns <
           CONTAINER_OF_CONST(b, struct kept, due)->due_ns;
}

static struct kept *first_of(const struct kept_group *group)
{
    return CONTAINER_OF(heap_min(&group->due), struct kept, due);
}

static bool turn_before(const struct heap_node *a, const struct heap_node *b)
{
    return first_of(CONTAINER_OF_CONST(a, struct kept_group, turn))->due_ns <
           first_of(CONTAINER_OF_CONST(b, struct kept_group, turn))->due_ns;
}

void renew_groups_init(struct lease_set *lease_set)
{
    tree_init(&lease_set->groups);
    heap_init(&lease_set->turns, turn_before);
}

void renew_batch_leave(struct lease_set *lease_set, struct kept *kept)
{
    struct kept_group *group = kept->group;
    if (group == NULL) {
        return;
    }
    kept->group = NULL;
    if (group->due.count > 1) {
        heap_remove(&group->due, &kept->due);
        heap_moved(&lease_set->turns, &group->turn);
        return;
    }
    heap_remove(&lease_set->turns, &group->turn);
    heap_remove(&group->due, &kept->due);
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

static struct kept_group *find_group(const struct lease_set *lease_set, struct slice ns,
                                     uint64_t ttl_ms)
{
    struct buf id = group_id(ns, ttl_ms);
    struct tree_node *node = tree_find(&lease_set->groups, buf_slice(&id));
    buf_deinit(&id);
    return node != NULL ? CONTAINER_OF(node, struct kept_group, node) : NULL;
}

void renew_batch_join(struct lease_set *lease_set, struct kept *kept, uint64_t ttl_ms)
{
    if (kept->group != NULL && kept->group->ttl_ms == ttl_ms) {
        return;
    }
    renew_batch_leave(lease_set, kept);
    struct kept_group *group = find_group(lease_set, kept->ns, ttl_ms);
    if (group == NULL) {
        group = xcalloc(1, sizeof *group);
        group->ttl_ms = ttl_ms;
        group->id = group_id(kept->ns, ttl_ms);
        heap_init(&group->due, due_before);
        heap_node_init(&group->turn);
        tree_insert(&lease_set->groups, &group->node, buf_slice(&group->id));
    }
    kept->group = group;
    kept->due_ns = UINT64_MAX;
    heap_insert(&group->due, &kept->due);
    if (!heap_contains(&group->turn)) {
        heap_insert(&lease_set->turns, &group->turn);
    }
}

void renew_batch_schedule(struct lease_set *lease_set, struct kept *kept, uint64_t due_ns)
{
    kept->due_ns = due_ns;
    heap_moved(&kept->group->due, &kept->due);
    heap_moved(&lease_set->turns, &kept->group->turn);
}

static const struct kept_group *next_group(const struct lease_set *lease_set)
{
    const struct heap_node *next = heap_min(&lease_set->turns);
    return next != NULL ? CONTAINER_OF_CONST(next, struct kept_group, turn) : NULL;
}

const struct kept_group *renew_batch_of_batch(const struct lease_set *lease_set,
                                              const struct lease_set_batch *batch, uint64_t now_ns)
{
    if (batch->count > 0) {
        return find_group(lease_set, batch->kept[0]->ns, batch->ttl_ms);
    }
    return batch->joins || lease_set_due_ns(lease_set) <= now_ns ? next_group(lease_set) : NULL;
}

bool renew_batch_pick(const struct kept_group *group, uint64_t now_ns,
                      struct lease_set_batch *batch)
{
    struct kept *kept = first_of(group);
    size_t len = batch->len + kept->id.len + kept->meta.len + kept->identity.len;
    bool fits = batch->count < LEASE_SET_BATCH_MAX && len <= LEASE_SET_BATCH_LEN_MAX &&
                kept->lapsed == batch->reestablish;
    if (kept->due_ns > now_ns + ms_to_ns(group->ttl_ms) / LEASE_SET_EARLY_PARTS ||
        (batch->count > 0 && !fits)) {
        return false;
    }
    batch->kept[batch->count++] = kept;
    batch->len = len;
    batch->ttl_ms = group->ttl_ms;
    batch->reestablish = kept->lapsed;
    return true;
}

uint64_t lease_set_due_ns(const struct lease_set *lease_set)
{
    const struct kept_group *group = next_group(lease_set);
    return group != NULL ? first_of(group)->due_ns : UINT64_MAX;
}

/* A key that is being acquired has its turn when that has ended: it may be granted once more. */
unsigned lease_set_late(struct lease_set *lease_set, struct kept **out_kept, unsigned kept_max)
{
    unsigned count = 0;
    size_t len = 0;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &lease_set->late)
    {
        struct kept *kept = CONTAINER_OF(link, struct kept, late);
        bool fits = count == 0 || (count < kept_max && slice_equal(kept->ns, out_kept[0]->ns) &&
                                   len + kept->id.len <= LEASE_SET_BATCH_LEN_MAX);
        if (fits && kept->acquires == 0) {
            list_remove(link);
            len += kept->id.len;
            out_kept[count++] = kept;
        }
    }
    return count;
}
