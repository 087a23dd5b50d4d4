/* There are few marks at a time, so they are kept in lists and searched linearly. */
#include "fsm/tables/marks.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"

static struct lease *first_lease(const struct mark *mark);
static struct mark *first_purge_reaching(const struct lease_namespace *ns, uint64_t token);
static struct mark *first_release_reaching(const struct owner *owner, uint64_t token);
static struct mark *last_of_namespace(const struct lease_namespace *ns);
static void mark_free(struct marks *marks, struct mark *mark);

void marks_init(struct marks *marks)
{
    *marks = (struct marks){0};
    list_init(&marks->all);
}

void marks_deinit(struct marks *marks)
{
    struct list *link;
    while ((link = list_first(&marks->all)) != nullptr) {
        mark_free(marks, CONTAINER_OF(link, struct mark, link));
    }
}

void marks_set(struct marks *marks, const struct mark_scope *scope)
{
    CHECK(scope->remaining > 0 && (scope->owner == nullptr || scope->owner->ns == scope->ns));
    CHECK(list_empty(&marks->all) ||
          CONTAINER_OF(marks->all.prev, struct mark, link)->upto < scope->upto);
    struct mark *mark = xcalloc(1, sizeof *mark);
    mark->ns = scope->ns;
    mark->owner = scope->owner;
    mark->upto = scope->upto;
    mark->set_ms = scope->set_ms;
    mark->remaining = scope->remaining;
    list_init(&mark->link);
    list_init(&mark->namespace_link);
    list_init(&mark->owner_link);
    list_append(&marks->all, &mark->link);
    list_append(&mark->ns->marks, &mark->namespace_link);
    if (mark->owner != nullptr) {
        if (mark->owner->last_mark != nullptr) {
            list_prepend(&mark->owner->last_mark->owner_link, &mark->owner_link);
        }
        mark->owner->last_mark = mark;
    } else {
        mark->ns->purge_upto = mark->upto;
    }
    mark->ns->marked += mark->remaining;
    marks->count++;
    marks->digest += mark_digest(mark);
}

/* Each purge or release_all draws a new token for its mark, so if both cover the lease, the one
 * with the smaller token came first and ended it. */
struct mark *mark_of(const struct lease *lease)
{
    struct mark *purge = nullptr;
    struct mark *release = nullptr;
    if (lease->token <= lease_namespace(lease)->purge_upto) {
        purge = first_purge_reaching(lease_namespace(lease), lease->token);
    }
    if (lease->state == LEASE_STATE_OWN && lease->token <= owner_mark_upto(lease->owner)) {
        release = first_release_reaching(lease->owner, lease->token);
    }
    if (purge == nullptr || release == nullptr) {
        return purge != nullptr ? purge : release;
    }
    return purge->upto < release->upto ? purge : release;
}

void mark_lease_gone(struct marks *marks, struct mark *mark)
{
    CHECK(mark->remaining > 0 && mark->ns->marked > 0);
    mark->remaining--;
    mark->ns->marked--;
    if (mark->remaining == 0) {
        mark_free(marks, mark);
    }
}

const struct mark *marks_first(const struct marks *marks)
{
    struct list *link = list_first(&marks->all);
    return link == nullptr ? nullptr : CONTAINER_OF(link, struct mark, link);
}

struct lease *marks_first_lease(const struct marks *marks)
{
    const struct mark *mark = marks_first(marks);
    return mark == nullptr ? nullptr : first_lease(mark);
}

struct lease *namespace_first_marked(const struct lease_namespace *ns)
{
    struct list *link = list_first(&ns->marks);
    return link == nullptr ? nullptr : first_lease(CONTAINER_OF(link, struct mark, namespace_link));
}

uint64_t namespace_last_mark_token(const struct lease_namespace *ns)
{
    return list_empty(&ns->marks) ? 0
                                  : CONTAINER_OF(ns->marks.prev, struct mark, namespace_link)->upto;
}

/* Hashes a mark (a pending purge or release_all). Its count of remaining leases is left out,
 * because that can be derived from the leases. */
uint64_t mark_digest(const struct mark *mark)
{
    uint64_t digest = digest_slice(DIGEST_SEED_MARK, namespace_name(mark->ns));
    digest = digest_slice(digest, mark->owner == nullptr ? slice_from(nullptr, 0)
                                                         : owner_name(mark->owner));
    uint64_t numbers[] = {mark->upto, mark->set_ms};
    return digest_numbers(digest, numbers, sizeof numbers / sizeof numbers[0]);
}

/* Returns the first lease of the namespace or owner to which the mark (a pending purge or
 * release_all) applies. The lists are in token order, so leases granted before the mark come
 * first. */
static struct lease *first_lease(const struct mark *mark)
{
    bool purge = mark->owner == nullptr;
    struct list *link = list_first(purge ? &mark->ns->by_token : &mark->owner->own);
    CHECK(link != nullptr);
    return purge ? CONTAINER_OF(link, struct lease, token_link)
                 : CONTAINER_OF(link, struct lease, owner_link);
}

static struct mark *first_purge_reaching(const struct lease_namespace *ns, uint64_t token)
{
    for (struct list *link = ns->marks.next; link != &ns->marks; link = link->next) {
        struct mark *mark = CONTAINER_OF(link, struct mark, namespace_link);
        if (mark->upto >= token && mark->owner == nullptr) {
            return mark;
        }
    }
    return nullptr;
}

static struct mark *first_release_reaching(const struct owner *owner, uint64_t token)
{
    struct mark *mark = owner->last_mark;
    CHECK(mark != nullptr && mark->upto >= token);
    do {
        mark = CONTAINER_OF(mark->owner_link.next, struct mark, owner_link);
    } while (mark->upto < token);
    return mark;
}

/* Returns the namespace's latest purge whose leases await removal, or NULL if it has none. */
static struct mark *last_of_namespace(const struct lease_namespace *ns)
{
    for (struct list *link = ns->marks.prev; link != &ns->marks; link = link->prev) {
        struct mark *mark = CONTAINER_OF(link, struct mark, namespace_link);
        if (mark->owner == nullptr) {
            return mark;
        }
    }
    return nullptr;
}

/* Frees a mark (a pending purge or release_all). Recomputes from the remaining marks the token up
 * to which the namespace's or owner's leases count as ended, so that a replica that loads a
 * snapshot gets the same value. */
static void mark_free(struct marks *marks, struct mark *mark)
{
    struct lease_namespace *ns = mark->ns;
    struct owner *owner = mark->owner;
    marks->count--;
    marks->digest -= mark_digest(mark);
    if (owner != nullptr && owner->last_mark == mark) {
        owner->last_mark = list_linked(&mark->owner_link)
                               ? CONTAINER_OF(mark->owner_link.prev, struct mark, owner_link)
                               : nullptr;
    }
    list_remove(&mark->link);
    list_remove(&mark->namespace_link);
    list_remove(&mark->owner_link);
    free(mark);
    if (owner == nullptr) {
        struct mark *last = last_of_namespace(ns);
        ns->purge_upto = last == nullptr ? 0 : last->upto;
    }
}
