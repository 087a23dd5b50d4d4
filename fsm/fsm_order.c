/* Decides whether an ordered operation comes too late: whether it would undo something that its
 * owner has written after op.seen. */
#include "fsm/fsm_state.h"

static bool lease_is_newer(const struct fsm *fsm, const struct lease *lease, struct position seen);
static bool only_extends(const struct lease *lease, const struct op *op,
                         const struct key_item *item);
static bool keeps_permits(const struct lease *lease, const struct op *op);
static bool keeps_bytes(struct slice present, struct slice asked);
static bool ticket_overtakes(const struct fsm *fsm, const struct ticket *ticket,
                             const struct op *op);
static bool keeps_ticket(const struct ticket *ticket, const struct op *op);

bool fsm_is_overtaken(const struct fsm *fsm, const struct op *op)
{
    CHECK(op->ordered);
    if (!position_before(op->seen, fsm_position(fsm))) {
        return true;
    }
    struct lease_namespace *ns = namespace_find(&fsm->table, op->ns);
    if (ns == nullptr) {
        return false;
    }
    const struct owner *owner = owner_find(ns, op->owner);
    for (uint32_t i = 0; i < op->key_count; i++) {
        const struct key_item *item = &op->keys[i];
        const struct lease *lease = lease_find(ns, item->key);
        if (lease != nullptr && lease->owner == owner && lease_is_newer(fsm, lease, op->seen) &&
            !(op->may_extend && only_extends(lease, op, item))) {
            return true;
        }
        const struct ticket *ticket = ticket_table_find(ns, item->key, op->owner);
        if (ticket != nullptr && ticket_overtakes(fsm, ticket, op)) {
            return true;
        }
    }
    if (op->kind != OP_KIND_RELEASE_ALL || owner == nullptr) {
        return false;
    }
    for (const struct list *link = owner->own.prev; link != &owner->own; link = link->prev) {
        if (lease_is_newer(fsm, CONTAINER_OF_CONST(link, struct lease, owner_link), op->seen)) {
            return true;
        }
    }
    return false;
}

static bool lease_is_newer(const struct fsm *fsm, const struct lease *lease, struct position seen)
{
    struct position written = {.index = lease->written_index, .place = lease->written_place};
    return position_before(seen, written) && !fsm_lease_dead(lease, fsm->clock_ms);
}

/* Returns true if a claim or an acquire would leave its owner's lease with the same state, token,
 * metadata, identity and permits. */
static bool only_extends(const struct lease *lease, const struct op *op,
                         const struct key_item *item)
{
    CHECK(op->may_be_late);
    return (!op->destroy || lease->state == LEASE_STATE_DEL) &&
           keeps_bytes(lease_meta(lease), item->meta) &&
           keeps_bytes(lease_identity(lease), item->identity) && keeps_permits(lease, op);
}

/* A permit of the same weight replaces the held one, and so stores its own limit. */
static bool keeps_permits(const struct lease *lease, const struct op *op)
{
    for (uint32_t i = 0; i < op->permit_count; i++) {
        const struct held_permit *held = permit_set_find(lease_permits(lease), op->permits[i].key);
        struct tally_sum asked = permit_share(&op->permits[i], 0);
        if (held == nullptr || asked.weight > held->node.own.weight ||
            (asked.weight == held->node.own.weight && asked.limit != held->node.own.limit)) {
            return false;
        }
    }
    return true;
}

static bool keeps_bytes(struct slice present, struct slice asked)
{
    return asked.base == nullptr || (present.base != nullptr && slice_equal(present, asked));
}

static bool ticket_overtakes(const struct fsm *fsm, const struct ticket *ticket,
                             const struct op *op)
{
    return ticket->record.expiry_ms >= fsm->clock_ms &&
           position_before(op->seen, ticket->record.written) &&
           !(op->may_share_ticket && keeps_ticket(ticket, op));
}

/* Returns true if the wait names the ticket's keys, weights and limits. */
static bool keeps_ticket(const struct ticket *ticket, const struct op *op)
{
    bool keeps = fsm_ticket_matches(ticket, op);
    for (uint32_t i = 0; keeps && i < op->permit_count; i++) {
        keeps = ticket->record.permits[i].limit == op->permits[i].limit;
    }
    return keeps;
}
