/* There are as many groups as namespaces and TTLs in use: few, so they stand in a list. */
#include "client/keeping_group.h"

#include <stdlib.h>

#include "fsm/base/units.h"

static bool due_before(const struct heap_node *a, const struct heap_node *b)
{
    return CONTAINER_OF_CONST(a, struct kept, due)->due_ns <
           CONTAINER_OF_CONST(b, struct kept, due)->due_ns;
}

void keeping_group_leave(struct kept *kept)
{
    struct kept_group *group = kept->group;
    if (group == NULL) {
        return;
    }
    heap_remove(&group->due, &kept->due);
    kept->group = NULL;
    if (group->due.count == 0) {
        list_remove(&group->link);
        heap_deinit(&group->due);
        buf_deinit(&group->ns);
        free(group);
    }
}

static struct kept_group *find_group(const struct keeping *keeping, struct slice ns,
                                     uint64_t ttl_ms)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &keeping->groups)
    {
        struct kept_group *group = CONTAINER_OF(link, struct kept_group, link);
        if (group->ttl_ms == ttl_ms && slice_equal(buf_slice(&group->ns), ns)) {
            return group;
        }
    }
    return NULL;
}

void keeping_group_join(struct keeping *keeping, struct kept *kept, uint64_t ttl_ms)
{
    if (kept->group != NULL && kept->group->ttl_ms == ttl_ms) {
        return;
    }
    keeping_group_leave(kept);
    struct kept_group *group = find_group(keeping, kept->ns, ttl_ms);
    if (group == NULL) {
        group = calloc(1, sizeof *group);
        CHECK(group != NULL);
        group->ttl_ms = ttl_ms;
        buf_init(&group->ns, kept->ns.len + 1);
        buf_append(&group->ns, kept->ns.base, kept->ns.len);
        heap_init(&group->due, due_before);
        list_init(&group->link);
        list_append(&keeping->groups, &group->link);
    }
    kept->group = group;
    kept->due_ns = UINT64_MAX;
    heap_insert(&group->due, &kept->due);
}

static struct kept *first_of(const struct kept_group *group)
{
    return CONTAINER_OF(heap_min(&group->due), struct kept, due);
}

static struct kept_group *next_group(const struct keeping *keeping)
{
    struct kept_group *first = NULL;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &keeping->groups)
    {
        struct kept_group *group = CONTAINER_OF(link, struct kept_group, link);
        if (first == NULL || first_of(group)->due_ns < first_of(first)->due_ns) {
            first = group;
        }
    }
    return first;
}

const struct kept_group *keeping_group_of_batch(const struct keeping *keeping,
                                                const struct keeping_batch *batch, uint64_t now_ns)
{
    if (batch->count > 0) {
        return find_group(keeping, batch->kept[0]->ns, batch->ttl_ms);
    }
    return keeping_due_ns(keeping) <= now_ns ? next_group(keeping) : NULL;
}

bool keeping_group_pick(const struct kept_group *group, uint64_t now_ns,
                        struct keeping_batch *batch)
{
    struct kept *kept = first_of(group);
    size_t len = batch->len + kept->id.len + kept->meta.len + kept->identity.len;
    bool fits = batch->count < KEEPING_BATCH_MAX && len <= KEEPING_BATCH_LEN_MAX &&
                kept->lapsed == batch->reestablish;
    if (kept->due_ns > now_ns + ms_to_ns(group->ttl_ms) / KEEPING_EARLY_PARTS ||
        (batch->count > 0 && !fits)) {
        return false;
    }
    batch->kept[batch->count++] = kept;
    batch->len = len;
    batch->ttl_ms = group->ttl_ms;
    batch->reestablish = kept->lapsed;
    return true;
}

uint64_t keeping_due_ns(const struct keeping *keeping)
{
    const struct kept_group *group = next_group(keeping);
    return group != NULL ? first_of(group)->due_ns : UINT64_MAX;
}

/* A key that is being acquired has its turn when that has ended: it may be granted once more. */
unsigned keeping_late(struct keeping *keeping, struct kept **out_kept, unsigned kept_max)
{
    unsigned count = 0;
    size_t len = 0;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &keeping->late)
    {
        struct kept *kept = CONTAINER_OF(link, struct kept, late);
        bool fits = count == 0 || (count < kept_max && slice_equal(kept->ns, out_kept[0]->ns) &&
                                   len + kept->id.len <= KEEPING_BATCH_LEN_MAX);
        if (fits && kept->acquires == 0) {
            list_remove(link);
            len += kept->id.len;
            out_kept[count++] = kept;
        }
    }
    return count;
}
