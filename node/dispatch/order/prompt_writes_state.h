/* The state of prompt_writes.c. Only that file and its search (tests/search/http) look into it. */
#ifndef NODE_DISPATCH_ORDER_PROMPT_WRITES_STATE_H_
#define NODE_DISPATCH_ORDER_PROMPT_WRITES_STATE_H_

#include "fsm/base/hash.h"
#include "node/dispatch/order/prompt_writes.h"

#define PROMPT_SLOT_COUNT 4096u

/* The last commands of the owners whose names hash to one slot. A collision only keeps an order
 * that the leader could have dropped. */
struct owner_slot {
    uint64_t origin;      /* of the last command; a node that restarts has a new one */
    uint64_t count;       /* of the last command */
    uint64_t other_count; /* of the last command from any other origin */
};

struct prompt_writes {
    struct replica *replica;
    struct outbox *outbox;
    struct view *view;

    /* As the node that asks. */
    bool follows_leader;
    bool must_ask;
    struct list queries; /* of struct dispatch_index_query, oldest first */
    uint64_t asked_number;
    uint64_t asked_term;
    uint64_t asked_ns;
    uint64_t heard_term;
    uint64_t heard_count;

    /* As the leader. */
    uint64_t first_count;
    uint64_t count;
    struct owner_slot slots[PROMPT_SLOT_COUNT];
};

static inline size_t prompt_slot_idx(const struct op *op)
{
    return hash64(0, op->owner.base, op->owner.len) % PROMPT_SLOT_COUNT;
}

#endif
