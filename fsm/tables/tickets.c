/* A ticket is one allocation: the struct, its places, its permits, its sort key, and the keys of
 * its permits. */
#include "fsm/tables/tickets.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"

static struct ticket *ticket_create(const struct ticket_record *record);
static struct slice write_name(struct slice key, struct slice owner, uint8_t *out_name);
static bool due_before(const struct expiry_node *a, const struct expiry_node *b);

void ticket_table_init(struct ticket_table *table)
{
    *table = (struct ticket_table){0};
    expiry_init(&table->due, due_before);
}

void ticket_table_deinit(struct ticket_table *table)
{
    CHECK(table->due.count == 0);
    expiry_deinit(&table->due);
}

struct ticket *ticket_table_find(const struct lease_namespace *ns, struct slice key,
                                 struct slice owner)
{
    uint8_t name[TICKET_NAME_LEN_MAX];
    struct tree_node *node = tree_find(&ns->tickets, write_name(key, owner, name));
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct ticket, node);
}

void ticket_table_add(struct ticket_table *table, struct semaphores *semaphores,
                      struct lease_namespace *ns, const struct ticket_record *record)
{
    CHECK(record->place_count >= 1 && record->place_count <= record->permit_count + 1);
    struct ticket *ticket = ticket_create(record);
    ticket->ns = ns;
    tree_insert(&ns->tickets, &ticket->node,
                slice_from(ticket->record.key.base, record->key.len + 1 + record->owner.len));
    namespace_announce(ns, RECORD_KIND_TICKET, ticket, true);
    for (uint32_t i = 0; i < record->place_count; i++) {
        struct permit need = ticket_record_need(record, i);
        struct ticket_place *place = &ticket->places[i];
        *place = (struct ticket_place){
            .node.number = record->number,
            .node.own = permit_share(&need, record->expiry_ms),
            .semaphore = semaphore_get(semaphores, ns, need.key),
            .ticket = ticket,
        };
        tally_insert(&place->semaphore->queue, &place->node);
    }
    const struct ticket_place *last = ticket_last_place(ticket);
    tree_insert(&last->semaphore->sleepers, &ticket->sleeper_node, tree_key(&last->node.node));
    expiry_node_init(&ticket->due_node);
    expiry_insert(&table->due, &ticket->due_node, record->expiry_ms);
    table->digest += ticket_digest(ticket);
    table->memory_len += ticket->memory_len;
    ns->held_len += record_cost_of_bytes(ticket->memory_len);
}

void ticket_table_remove(struct ticket_table *table, struct semaphores *semaphores,
                         struct ticket *ticket)
{
    namespace_announce(ticket->ns, RECORD_KIND_TICKET, ticket, false);
    if (ticket_is_asleep(ticket)) {
        ticket_set_woken(ticket);
    }
    for (uint32_t i = 0; i < ticket->record.place_count; i++) {
        tally_remove(&ticket->places[i].semaphore->queue, &ticket->places[i].node);
        semaphore_note_change(semaphores, ticket->places[i].semaphore);
    }
    tree_remove(&ticket->ns->tickets, &ticket->node);
    expiry_remove(&table->due, &ticket->due_node);
    table->digest -= ticket_digest(ticket);
    table->memory_len -= ticket->memory_len;
    ticket->ns->held_len -= record_cost_of_bytes(ticket->memory_len);
    free(ticket);
}

void ticket_table_clear(struct ticket_table *table, struct semaphores *semaphores)
{
    for (struct ticket *ticket; (ticket = ticket_table_first_due(table)) != nullptr;) {
        ticket_table_remove(table, semaphores, ticket);
    }
}

struct ticket *ticket_table_first_due(const struct ticket_table *table)
{
    struct expiry_node *node = expiry_first(&table->due);
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct ticket, due_node);
}

uint64_t ticket_digest(const struct ticket *ticket)
{
    const struct ticket_record *record = &ticket->record;
    uint64_t digest = digest_slice(DIGEST_SEED_TICKET, namespace_name(ticket->ns));
    digest = digest_slice(digest, record->key);
    digest = digest_slice(digest, record->owner);
    for (uint32_t i = 0; i < record->permit_count; i++) {
        digest = permit_digest(digest, &record->permits[i]);
    }
    if (record->written.index != 0) { /* otherwise the digest is that of formats 4 and 5 */
        uint64_t written[] = {record->written.index, record->written.place};
        digest = digest_numbers(digest, written, sizeof written / sizeof written[0]);
    }
    uint64_t numbers[] = {record->number, record->since_ms, record->expiry_ms, record->place_count};
    return digest_numbers(digest, numbers, sizeof numbers / sizeof numbers[0]);
}

bool ticket_is_asleep(const struct ticket *ticket)
{
    return ticket->sleeper_node.height > 0;
}

void ticket_set_woken(struct ticket *ticket)
{
    tree_remove(&ticket_last_place(ticket)->semaphore->sleepers, &ticket->sleeper_node);
}

/* Allocates a ticket with a deep copy of the record. */
static struct ticket *ticket_create(const struct ticket_record *record)
{
    size_t len = sizeof(struct ticket) + record->place_count * sizeof(struct ticket_place) +
                 record->key.len + 1 + record->owner.len;
    for (uint32_t i = 0; i < record->permit_count; i++) {
        len += sizeof(struct permit) + record->permits[i].key.len;
    }
    struct ticket *ticket = xmalloc(len);
    *ticket = (struct ticket){.record = *record, .memory_len = len};
    struct permit *permits = (struct permit *)(void *)&ticket->places[record->place_count];
    uint8_t *at = (uint8_t *)&permits[record->permit_count];
    ticket->record.permits = permits;
    ticket->record.key.base = at;
    ticket->record.owner.base = at + record->key.len + 1;
    at += write_name(record->key, record->owner, at).len;
    for (uint32_t i = 0; i < record->permit_count; i++) {
        permits[i] = record->permits[i];
        permits[i].key.base = memcpy(at, permits[i].key.base, permits[i].key.len);
        at += permits[i].key.len;
    }
    return ticket;
}

/* Writes the sort key of a ticket. It is unambiguous, because a key contains no zero byte. */
static struct slice write_name(struct slice key, struct slice owner, uint8_t *out_name)
{
    CHECK(key.len <= KEY_LEN_MAX && owner.len <= OWNER_LEN_MAX);
    memcpy(out_name, key.base, key.len);
    out_name[key.len] = 0;
    memcpy(out_name + key.len + 1, owner.base, owner.len);
    return slice_from(out_name, key.len + 1 + owner.len);
}

static bool due_before(const struct expiry_node *a, const struct expiry_node *b)
{
    return CONTAINER_OF_CONST(a, struct ticket, due_node)->record.number <
           CONTAINER_OF_CONST(b, struct ticket, due_node)->record.number;
}
