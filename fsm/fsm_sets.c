/* Operations on everything that an owner or a namespace has: renew_all, release_all, purge. */
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/fsm_state.h"

static void extend_all(struct fsm *fsm, struct owner *owner, const struct op *op);
static void name_departures(struct fsm *fsm, const struct owner *owner, const struct op *op,
                            struct result *out_result);
static uint64_t count_alive(const struct fsm *fsm, const struct lease_namespace *ns);
static bool on_due(void *ctx, struct expiry_node *node);

/* Renews all leases of an owner, and reports those that it has lost. First removes the owner's
 * leases that have already ended, so that the report depends on the clock and not on how far the
 * batched removal has come. */
void fsm_apply_renew_all(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct lease_namespace *ns = namespace_find(&fsm->table, op->ns);
    struct owner *owner = ns == nullptr ? nullptr : owner_find(ns, op->owner);
    if (owner == nullptr) {
        out_result->set_version = fsm->owners.forgotten_version;
        out_result->list_again =
            op->has_set_version && op->set_version != fsm->owners.forgotten_version;
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &owner->own)
    {
        struct lease *lease = CONTAINER_OF(link, struct lease, owner_link);
        if (fsm_lease_dead(lease, fsm->clock_ms)) {
            fsm_lease_end_dead(fsm, lease);
        }
    }
    while (owner->departure_count > fsm->settings.departures_max) {
        owner_forget_departure(&fsm->owners, owner); /* the limit was lowered */
    }
    extend_all(fsm, owner, op);
    out_result->count = owner->own_count;
    out_result->set_version = owner->set_version;
    if (op->has_set_version && op->set_version != owner->set_version) {
        name_departures(fsm, owner, op, out_result);
    }
}

void fsm_apply_release_all(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct lease_namespace *ns = namespace_find(&fsm->table, op->ns);
    struct owner *owner = ns == nullptr ? nullptr : owner_find(ns, op->owner);
    if (owner == nullptr) {
        return;
    }
    uint64_t covered = 0;
    for (struct list *link = owner->own.prev; link != &owner->own; link = link->prev) {
        const struct lease *lease = CONTAINER_OF(link, struct lease, owner_link);
        if (lease_marked(lease)) {
            break; /* all leases with smaller tokens are marked too */
        }
        covered++;
        if (lease_expiry_ms(lease) >= fsm->clock_ms) {
            out_result->count++;
        }
    }
    if (out_result->count > 0) {
        struct mark_scope scope = {
            .ns = ns,
            .owner = owner,
            .upto = fsm_draw_token(fsm),
            .set_ms = fsm->clock_ms,
            .remaining = covered,
        };
        marks_set(&fsm->marks, &scope);
    }
}

void fsm_apply_purge(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct lease_namespace *ns = namespace_get(&fsm->table, op->ns);
    out_result->count = count_alive(fsm, ns);
    if (out_result->count > 0) {
        struct mark_scope scope = {
            .ns = ns,
            .upto = fsm_draw_token(fsm),
            .set_ms = fsm->clock_ms,
            .remaining = ns->leases.count - ns->marked,
        };
        marks_set(&fsm->marks, &scope);
    }
    if (fsm_forgotten_end(fsm, ns->purged_ms)) {
        forgotten_add(&fsm->table.forgotten, ns->purged_ms, 0);
    }
    namespace_set_purged(&fsm->table, ns, fsm->clock_ms);
}

bool fsm_query_had_set_version(const struct fsm *fsm, struct slice ns_name, struct slice owner_name,
                               uint64_t version)
{
    const struct lease_namespace *ns = namespace_find(&fsm->table, ns_name);
    const struct owner *owner = ns == nullptr ? nullptr : owner_find(ns, owner_name);
    if (owner == nullptr) {
        return version == fsm->owners.forgotten_version;
    }
    for (const struct list *link = owner->departures.prev; link != &owner->departures;
         link = link->prev) {
        if (CONTAINER_OF_CONST(link, struct departed, owner_link)->version == version) {
            return true;
        }
    }
    return version == owner->forgotten_version;
}

/* Renews all leases of the owner except its teardown markers. If they are a large part of the
 * namespace, rebuilds the expiry queue once, in linear time, instead of moving each lease. */
static void extend_all(struct fsm *fsm, struct owner *owner, const struct op *op)
{
    bool many = owner->own_count > owner->ns->leases.count / 8;
    for (struct list *link = owner->own.next; link != &owner->own; link = link->next) {
        struct lease *lease = CONTAINER_OF(link, struct lease, owner_link);
        struct lifetime next = fsm_own_lifetime(fsm, lease, op);
        if (many) {
            lease_extend_many(&fsm->table, lease, next.ttl_ms, next.expiry_ms, fsm_position(fsm));
        } else {
            lease_extend(&fsm->table, lease, next.ttl_ms, next.expiry_ms, fsm_position(fsm));
        }
    }
    if (many) {
        lease_extend_end(&fsm->table, owner->ns);
    }
}

/* Puts into the result the leases that the owner has lost since the version of its set of leases
 * that the caller gave. If they are not known, tells the caller to list its leases again. A version
 * above the current one comes from a state that was lost. */
static void name_departures(struct fsm *fsm, const struct owner *owner, const struct op *op,
                            struct result *out_result)
{
    if (op->set_version < owner->forgotten_version || op->set_version > owner->set_version) {
        out_result->list_again = true;
        return;
    }
    if (owner->departure_count > fsm->departure_cap) {
        struct departure *departures =
            xrealloc(fsm->departures, owner->departure_count * sizeof *departures);
        fsm->departures = departures;
        fsm->departure_cap = owner->departure_count;
    }
    const struct list *link = owner->departures.prev;
    while (link != &owner->departures &&
           CONTAINER_OF_CONST(link, struct departed, owner_link)->version > op->set_version) {
        link = link->prev;
    }
    for (link = link->next; link != &owner->departures; link = link->next) {
        const struct departed *departed = CONTAINER_OF_CONST(link, struct departed, owner_link);
        fsm->departures[out_result->departure_count++] = (struct departure){
            .key = departed_key(departed),
            .token = departed->token,
            .reason = departed->reason,
        };
    }
    out_result->departures = fsm->departures;
}

/* Counts the namespace's leases that have neither expired nor been ended by a purge or
 * release_all. */
static uint64_t count_alive(const struct fsm *fsm, const struct lease_namespace *ns)
{
    uint64_t due = 0;
    expiry_visit_due(&ns->due, fsm->clock_ms, on_due, &due);
    return ns->leases.count - ns->marked - due;
}

static bool on_due(void *ctx, struct expiry_node *node)
{
    uint64_t *due = ctx;
    if (!lease_marked(lease_of_due_node(node))) {
        (*due)++;
    }
    return true;
}
