/* The invariants of permits and tickets. The sums of each semaphore are recomputed from the leases
 * and tickets themselves. */
#include "fsm/fsm_state.h"
#include "fsm/snapshot/invariants.h"

/* What was counted from the semaphores' side, and from the side of the leases and tickets. */
struct counts {
    uint64_t holders;
    uint64_t places;
    uint64_t sleepers;
    uint64_t permits;
    uint64_t permit_keys_len;
    uint64_t tickets;
    uint64_t ticket_places;
    uint64_t tickets_asleep;
    uint64_t ticket_digest;
};

static const char *check_namespace(const struct fsm *fsm, const struct lease_namespace *ns,
                                   struct counts *counts);
static const char *check_semaphore(const struct semaphore *semaphore, struct counts *counts);
static const char *check_permits(const struct fsm *fsm, const struct lease *lease,
                                 struct counts *counts);
static const char *check_ticket(const struct fsm *fsm, const struct ticket *ticket,
                                struct counts *counts);

const char *invariants_check_permits(const struct fsm *fsm)
{
    struct counts counts = {0};
    for (const struct tree_node *node = tree_first(&fsm->table.namespaces); node != nullptr;
         node = tree_next(node)) {
        const char *broken =
            check_namespace(fsm, CONTAINER_OF_CONST(node, struct lease_namespace, node), &counts);
        if (broken != nullptr) {
            return broken;
        }
    }
    if (counts.permits != counts.holders || counts.permits != fsm->semaphores.permit_count ||
        counts.permit_keys_len != fsm->semaphores.permit_keys_len) {
        return "the permits are summed up wrongly";
    }
    if (counts.ticket_places != counts.places || counts.tickets_asleep != counts.sleepers ||
        counts.tickets != fsm->tickets.due.count || counts.ticket_digest != fsm->tickets.digest ||
        !expiry_consistent(&fsm->tickets.due)) {
        return "the tickets are summed up wrongly";
    }
    if (fsm->format < 4 && counts.permits + counts.tickets > 0) {
        return "a permit or ticket is newer than the state's format";
    }
    return list_empty(&fsm->semaphores.changed) ? nullptr
                                                : "the waiters of a key were not looked at";
}

static const char *check_namespace(const struct fsm *fsm, const struct lease_namespace *ns,
                                   struct counts *counts)
{
    if (!tree_consistent(&ns->semaphores) || !tree_consistent(&ns->tickets)) {
        return "the semaphores or tickets of a namespace are out of order";
    }
    const char *broken = nullptr;
    for (const struct tree_node *node = tree_first(&ns->semaphores);
         broken == nullptr && node != nullptr; node = tree_next(node)) {
        broken = check_semaphore(CONTAINER_OF_CONST(node, struct semaphore, node), counts);
    }
    for (const struct tree_node *node = tree_first(&ns->tickets);
         broken == nullptr && node != nullptr; node = tree_next(node)) {
        broken = check_ticket(fsm, CONTAINER_OF_CONST(node, struct ticket, node), counts);
    }
    if (ns->semaphores.count == 0) {
        return broken; /* spares a large table of plain leases one more walk when it is loaded */
    }
    struct key_order_walk walk = key_order_all(&ns->leases);
    for (const struct lease *lease;
         broken == nullptr && (lease = key_order_next(&walk)) != nullptr;) {
        broken = check_permits(fsm, lease, counts);
    }
    return broken;
}

static const char *check_semaphore(const struct semaphore *semaphore, struct counts *counts)
{
    if (!tally_consistent(&semaphore->holders) || !tally_consistent(&semaphore->queue) ||
        !tree_consistent(&semaphore->sleepers)) {
        return "the sums of a semaphore are wrong";
    }
    struct tally_sum held = tally_total(&semaphore->holders);
    if (held.count + semaphore->queue.tree.count == 0) {
        return "a semaphore is kept without need";
    }
    if (held.weight > PERMIT_ALL ||
        (held.count > 0 && lease_find(semaphore->ns, semaphore_key(semaphore)) != nullptr)) {
        return "a key that is held exclusively has another permit";
    }
    counts->holders += held.count;
    counts->places += semaphore->queue.tree.count;
    counts->sleepers += semaphore->sleepers.count;
    return nullptr;
}

static const char *check_permits(const struct fsm *fsm, const struct lease *lease,
                                 struct counts *counts)
{
    const struct permit_set *set = lease_permits(lease);
    for (uint32_t i = 0; set != nullptr && i < set->count; i++) {
        const struct held_permit *held = &set->permits[i];
        if (held->lease != lease || held->semaphore->ns != lease_namespace(lease) ||
            tally_after(&held->semaphore->holders, held->node.number - 1) != &held->node) {
            return "a permit is not on its key";
        }
        if (held->node.number > lease->token || held->since_ms > fsm->clock_ms ||
            held->node.own.expiry_ms != lease_expiry_ms(lease)) {
            return "a permit does not match its lease";
        }
        counts->permits++;
        counts->permit_keys_len += held->semaphore->key_len;
    }
    return nullptr;
}

static const char *check_ticket(const struct fsm *fsm, const struct ticket *ticket,
                                struct counts *counts)
{
    const struct ticket_record *record = &ticket->record;
    if (record->number == 0 || record->number > fsm->token) {
        return "a ticket has a number that was not drawn";
    }
    if (record->since_ms > fsm->clock_ms ||
        record->expiry_ms > fsm_after_ms(fsm->clock_ms, TICKET_TTL_MS_MAX)) {
        return "a ticket has impossible times";
    }
    if (record->written.index > (fsm->format < 6 ? 0 : fsm->index)) {
        return "a ticket has an impossible position";
    }
    for (uint32_t i = 0; i < record->place_count; i++) {
        const struct ticket_place *place = &ticket->places[i];
        if (place->semaphore != semaphore_find(ticket->ns, ticket_record_need(record, i).key) ||
            tally_after(&place->semaphore->queue, record->number - 1) != &place->node) {
            return "a ticket is not in its queue";
        }
    }
    counts->tickets++;
    counts->ticket_places += record->place_count;
    counts->tickets_asleep += ticket_is_asleep(ticket);
    counts->ticket_digest += ticket_digest(ticket);
    return nullptr;
}
