/* A tree finds a ticket by its hash, and a list finds the oldest. */
#include "node/router/kept_tickets.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "fsm/base/limit.h"
#include "node/router/waiters.h"

struct kept_ticket {
    struct tree_node node;
    struct list link;
    uint64_t hash;
    uint64_t arrival;
};

static uint64_t hash_of(const struct op *op)
{
    uint64_t hash = hash64(hash64(0, op->ns.base, op->ns.len), op->owner.base, op->owner.len);
    return hash64(hash, op->keys[0].key.base, op->keys[0].key.len);
}

static struct kept_ticket *find(const struct kept_tickets *tickets, const struct op *op)
{
    uint64_t hash = hash_of(op);
    struct tree_node *node = tree_find(&tickets->by_hash, slice_from(&hash, sizeof hash));
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct kept_ticket, node);
}

static void forget(struct kept_tickets *tickets, struct kept_ticket *ticket)
{
    tree_remove(&tickets->by_hash, &ticket->node);
    list_remove(&ticket->link);
    free(ticket);
}

static void keep_newest(struct kept_tickets *tickets, uint64_t count)
{
    while (tickets->by_hash.count > count) {
        forget(tickets, CONTAINER_OF(list_pop(&tickets->by_age), struct kept_ticket, link));
    }
}

void kept_tickets_init(struct kept_tickets *tickets)
{
    tree_init(&tickets->by_hash);
    list_init(&tickets->by_age);
}

void kept_tickets_deinit(struct kept_tickets *tickets)
{
    keep_newest(tickets, 0);
}

void kept_tickets_add(struct kept_tickets *tickets, const struct op *op, uint64_t arrival)
{
    kept_tickets_remove(tickets, op);
    struct kept_ticket *ticket = xcalloc(1, sizeof *ticket);
    ticket->hash = hash_of(op);
    ticket->arrival = arrival;
    tree_insert(&tickets->by_hash, &ticket->node, slice_from(&ticket->hash, sizeof ticket->hash));
    list_init(&ticket->link);
    list_append(&tickets->by_age, &ticket->link);
    keep_newest(tickets, LIMIT(WAITERS_MAX));
}

void kept_tickets_remove(struct kept_tickets *tickets, const struct op *op)
{
    struct kept_ticket *ticket = find(tickets, op);
    if (ticket != nullptr) {
        forget(tickets, ticket);
    }
}

bool kept_tickets_has(const struct kept_tickets *tickets, const struct op *op)
{
    return find(tickets, op) != nullptr;
}

uint64_t kept_tickets_arrival(const struct kept_tickets *tickets, const struct op *op)
{
    const struct kept_ticket *ticket = find(tickets, op);
    return ticket != nullptr ? ticket->arrival : 0;
}
