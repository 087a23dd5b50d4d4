/* Executes acquire and withdraw, and wakes the waiters for which a log entry has made room.
 *
 * Room is never handed to a waiter: only its own next acquire grants it. fsm_keys.c decides that
 * acquire as a claim, and this file keeps the caller's ticket in step with the outcome. */
#include "fsm/fsm_state.h"

#include "fsm/base/limit.h"

static struct ticket *find_live_ticket(struct fsm *fsm, const struct op *op);
static bool may_queue(const struct fsm *fsm, const struct op *op, const struct outcome *outcome);
static void write_ticket(struct fsm *fsm, const struct op *op, struct ticket *old,
                         struct outcome *outcome);
static uint32_t count_places(const struct op *op, const struct outcome *outcome);
static enum limit_kind limit_reached(struct fsm *fsm, struct lease_namespace *ns,
                                     const struct ticket_record *record, uint32_t places_before);
static void wake_sleepers(struct fsm *fsm, struct semaphore *semaphore);
static void add_wakeup(struct fsm *fsm, const struct lease_namespace *ns, struct slice key,
                       struct slice owner);

void fsm_apply_acquire(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct ticket *ticket = find_live_ticket(fsm, op);
    if (ticket != nullptr && !fsm_ticket_matches(ticket, op)) {
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket);
        ticket = nullptr;
    }
    fsm_apply_keys(fsm, op, ticket != nullptr ? ticket->record.number : UINT64_MAX, out_result);
    CHECK(out_result->outcome_count == 1);
    struct outcome *outcome = &fsm->outcomes[0];
    if (op->ticket && may_queue(fsm, op, outcome)) {
        write_ticket(fsm, op, ticket, outcome);
    } else if (ticket != nullptr && (op->ticket || outcome->kind == OUTCOME_KIND_GRANTED)) {
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket);
    }
}

void fsm_apply_withdraw(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct ticket *ticket = find_live_ticket(fsm, op);
    if (ticket != nullptr) {
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket);
        out_result->count = 1;
    }
}

bool fsm_ticket_matches(const struct ticket *ticket, const struct op *op)
{
    if (ticket->record.permit_count != op->permit_count) {
        return false;
    }
    for (uint32_t i = 0; i < op->permit_count; i++) {
        const struct permit *before = &ticket->record.permits[i];
        if (!slice_equal(before->key, op->permits[i].key) ||
            before->weight != op->permits[i].weight ||
            before->exclusive != op->permits[i].exclusive) {
            return false;
        }
    }
    return true;
}

bool fsm_remove_expired_ticket(struct fsm *fsm)
{
    if (expiry_first_ms(&fsm->tickets.due) >= fsm->clock_ms) {
        return false;
    }
    ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket_table_first_due(&fsm->tickets));
    return true;
}

/* A lease or ticket that has ended but is still stored delays a wake-up until it is removed, which
 * puts its key on the list again. */
void fsm_wake(struct fsm *fsm)
{
    for (struct list *link; (link = list_pop(&fsm->semaphores.changed)) != nullptr;) {
        struct semaphore *semaphore = CONTAINER_OF(link, struct semaphore, changed_link);
        if (semaphore->permit_ended && semaphore->holders.tree.count == 0) {
            add_wakeup(fsm, semaphore->ns, semaphore_key(semaphore), slice_from(nullptr, 0));
        }
        semaphore->permit_ended = false;
        if (lease_find(semaphore->ns, semaphore_key(semaphore)) == nullptr) {
            wake_sleepers(fsm, semaphore);
        }
        semaphore_free_if_empty(&fsm->semaphores, &fsm->table, semaphore);
    }
}

uint32_t fsm_wakeup_count(const struct fsm *fsm)
{
    return changes_count(fsm->wakeups);
}

struct wakeup fsm_wakeup(const struct fsm *fsm, uint32_t idx)
{
    struct change names = changes_get(fsm->wakeups, idx);
    return (struct wakeup){.ns = names.ns, .key = names.key, .owner = names.owner};
}

/* Returns the caller's ticket for the key, or NULL. Removes one that has expired. */
static struct ticket *find_live_ticket(struct fsm *fsm, const struct op *op)
{
    CHECK(op->key_count == 1);
    const struct lease_namespace *ns = namespace_find(&fsm->table, op->ns);
    struct ticket *ticket =
        ns == nullptr ? nullptr : ticket_table_find(ns, op->keys[0].key, op->owner);
    if (ticket != nullptr && ticket->record.expiry_ms < fsm->clock_ms) {
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket);
        return nullptr;
    }
    return ticket;
}

/* Returns true if the outcome is a refusal that the caller may wait out. The holder of the key may
 * not: two readers that both waited to become the writer would wait for each other. */
static bool may_queue(const struct fsm *fsm, const struct op *op, const struct outcome *outcome)
{
    if (outcome->kind != OUTCOME_KIND_HELD && outcome->kind != OUTCOME_KIND_FULL) {
        return false;
    }
    const struct lease *lease = lease_find(namespace_find(&fsm->table, op->ns), op->keys[0].key);
    return lease == nullptr || !slice_equal(owner_name(lease->owner), op->owner);
}

/* Replaces the caller's ticket `old`, which may be NULL, by one for this refusal. If that would
 * exceed a limit, the caller is left without a ticket and the outcome becomes UNAVAILABLE. */
static void write_ticket(struct fsm *fsm, const struct op *op, struct ticket *old,
                         struct outcome *outcome)
{
    struct lease_namespace *ns = namespace_find(&fsm->table, op->ns);
    struct ticket_record record = {
        .key = op->keys[0].key,
        .owner = op->owner,
        .since_ms = fsm->clock_ms,
        .expiry_ms = fsm_after_ms(fsm->clock_ms, ticket_ttl_ms(op->ttl_ms)),
        .permits = op->permits,
        .permit_count = op->permit_count,
        .place_count = count_places(op, outcome),
    };
    bool is_shared =
        old != nullptr && op->ordered && position_before(op->seen, old->record.written);
    if (is_shared) { /* the ticket stays that of the newer wait, which alone may withdraw it */
        CHECK(op->may_share_ticket);
        record.written = old->record.written;
        record.expiry_ms = max_u64(record.expiry_ms, old->record.expiry_ms);
    } else if (fsm->format >= OP_FLAG_ORDERED_FORMAT) {
        record.written = fsm_position(fsm);
    }
    uint32_t places_before = 0;
    if (old != nullptr) {
        record.number = old->record.number;
        record.since_ms = old->record.since_ms;
        places_before = old->record.place_count;
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, old);
    }
    enum limit_kind limit = limit_reached(fsm, ns, &record, places_before);
    if (limit != LIMIT_KIND_NONE) {
        *outcome = (struct outcome){.kind = OUTCOME_KIND_UNAVAILABLE, .limit = limit};
        return;
    }
    if (record.number == 0) {
        record.number = fsm_draw_token(fsm);
    }
    ticket_table_add(&fsm->tickets, &fsm->semaphores, ns, &record);
    outcome->queued = true;
    outcome->shares_ticket = is_shared;
}

/* Returns the number of the request's keys up to and including the one that refused it. */
static uint32_t count_places(const struct op *op, const struct outcome *outcome)
{
    for (uint32_t i = 0; i < op->permit_count; i++) {
        if (slice_equal(op->permits[i].key, outcome->blocked.key)) {
            return i + 2;
        }
    }
    return 1;
}

/* Returns the limit that this ticket would exceed. It has stood in its first `places_before` queues
 * already, and keeps those places even if a limit was lowered. */
static enum limit_kind limit_reached(struct fsm *fsm, struct lease_namespace *ns,
                                     const struct ticket_record *record, uint32_t places_before)
{
    while (places_before == 0 && fsm->tickets.due.count >= fsm->settings.tickets_max) {
        if (!fsm_remove_expired_ticket(fsm)) {
            return LIMIT_KIND_TICKETS;
        }
    }
    for (uint32_t i = places_before; i < record->place_count; i++) {
        const struct semaphore *semaphore =
            fsm_find_live_semaphore(fsm, ns, ticket_record_need(record, i).key);
        if (semaphore != nullptr &&
            semaphore->queue.tree.count >= fsm->settings.tickets_per_key_max) {
            return LIMIT_KIND_TICKETS_PER_KEY;
        }
    }
    return LIMIT_KIND_NONE;
}

/* Wakes the tickets that this key refused and that fit now. If one does not fit, no younger one
 * does, because that one has to leave room for it. */
static void wake_sleepers(struct fsm *fsm, struct semaphore *semaphore)
{
    uint64_t used = tally_total(&semaphore->holders).weight;
    for (unsigned i = 0; i < LIMIT(WAKEUPS_PER_KEY_MAX) && semaphore->sleepers.count > 0; i++) {
        struct ticket *ticket =
            CONTAINER_OF(tree_first(&semaphore->sleepers), struct ticket, sleeper_node);
        struct tally_sum ahead = tally_before(&semaphore->queue, ticket->record.number);
        if (!share_fits(used, ahead, ticket_last_place(ticket)->node.own)) {
            return;
        }
        ticket_set_woken(ticket);
        add_wakeup(fsm, semaphore->ns, ticket->record.key, ticket->record.owner);
    }
}

static void add_wakeup(struct fsm *fsm, const struct lease_namespace *ns, struct slice key,
                       struct slice owner)
{
    struct change names = {.ns = namespace_name(ns), .key = key, .owner = owner};
    changes_add(fsm->wakeups, &names);
}
