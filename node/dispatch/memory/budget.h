/* Divides a node's memory among the things that the node keeps.
 *
 * The table and one snapshot of it may take the node's memory less a reserve, and that is the
 * node's *budget*. The reserve is for the program itself, the log and the clients' connections.
 * While the table is small, the log and the connections borrow from the budget. Pure. */
#ifndef NODE_DISPATCH_MEMORY_BUDGET_H_
#define NODE_DISPATCH_MEMORY_BUDGET_H_

#include <stdint.h>

#include "fsm/base/units.h"

/* A node with less than twice this memory reserves half of what it has. */
#define MEMORY_RESERVE_LEN (64 * MIB)

/* The memory of a node that has not been told its own. It is more than any machine has. */
#define MEMORY_UNLIMITED (UINT64_C(1) << 50)

struct memory_plan {
    uint64_t memory_len;      /* all that the node may take */
    uint64_t budget_len;      /* what the table and one snapshot may take */
    uint64_t used_len;        /* what these two take now */
    uint64_t log_len_max;     /* for the log's entries in memory */
    uint64_t clients_len_max; /* for all connections, with their requests, replies and watches */
    uint64_t loan_len;        /* beyond that, only for what lasts (client_memory.h) */
};

struct memory_plan memory_plan_of(uint64_t memory_len, uint64_t used_len);

/* Returns the plan of a node that has no table and no log, and will get none. It lends its whole
 * budget to its clients. */
struct memory_plan memory_plan_without_table(uint64_t memory_len);

/* Returns the largest budget that a majority of the `count` voters has. Sorts `budgets`. */
uint64_t memory_majority_budget(uint64_t *budgets, unsigned count);

#endif
