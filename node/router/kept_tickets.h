/* Remembers the tickets that acquires with `stay` have left, so that the router can tell a waiter
 * that comes back from a new one. A sidecar has no table in which to look.
 *
 * Names are stored as hashes, and only the newest WAITERS_MAX are kept. A wrong answer changes
 * nothing but a request's priority. Pure. */
#ifndef NODE_ROUTER_KEPT_TICKETS_H_
#define NODE_ROUTER_KEPT_TICKETS_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"
#include "fsm/codec/types.h"

struct kept_tickets {
    struct tree by_hash;
    struct list by_age; /* oldest first */
};

void kept_tickets_init(struct kept_tickets *tickets);
void kept_tickets_deinit(struct kept_tickets *tickets);

/* `op` names the ticket by its namespace, owner and first key. `arrival` comes from
 * waiter_continue(), or is 0 if the ticket's last acquire did not wait at this node. */
void kept_tickets_add(struct kept_tickets *tickets, const struct op *op, uint64_t arrival);
void kept_tickets_remove(struct kept_tickets *tickets, const struct op *op);
bool kept_tickets_has(const struct kept_tickets *tickets, const struct op *op);

/* Returns the `arrival` that the ticket was added with, or 0 if it is not kept. */
uint64_t kept_tickets_arrival(const struct kept_tickets *tickets, const struct op *op);

#endif
