/* Lets the transactions of one node take turns on a contended key.
 *
 * Of all transactions that have read the same version of a key, only one can commit, and a slow one
 * may lose every time. So the first that loses opens a queue for the key. While the queue exists,
 * every transaction on that key joins it, and only its head reads or writes. Keys without a
 * conflict have no queue and pay nothing. This module does no I/O. */
#ifndef NODE_API_RESP_TURNS_H_
#define NODE_API_RESP_TURNS_H_

#include <stdint.h>

#include "fsm/base/list.h"

/* A connection's place in the queue of a key. */
struct resp_turn {
    struct list head_link;  /* in the port's list of heads, while it is this connection's turn */
    struct list queue_link; /* in a ring with the other connections that want the key */
    uint64_t key_hash;
};

void resp_turn_init(struct resp_turn *turn);

/* Returns true if the transaction may use the key now. Otherwise it has joined the key's queue,
 * and must wait until resp_turn_end() returns it. `has_lost` says that it has met a conflict. */
bool resp_turn_take(struct resp_turn *turn, struct list *heads, uint64_t key_hash, bool has_lost);

/* Leaves the queue, if any. Returns the connection whose turn begins by that, or NULL. */
struct resp_turn *resp_turn_end(struct resp_turn *turn, struct list *heads);

static inline bool resp_turn_is_due(const struct resp_turn *turn)
{
    return list_linked(&turn->head_link);
}

#endif
