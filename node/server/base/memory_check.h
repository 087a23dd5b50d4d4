/* Finds this node's memory and tells the dispatcher, which keeps the node within it. It also
 * measures the table against the budget, for the status, the metrics and the warning. */
#ifndef NODE_SERVER_BASE_MEMORY_CHECK_H_
#define NODE_SERVER_BASE_MEMORY_CHECK_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/fsm_memory.h"

struct context;
struct memory_check;

struct memory_report {
    uint64_t budget_len; /* this node's, or that of the voters' majority if it is smaller */
    uint64_t used_len;   /* what the whole table costs */

    /* The part of that cost which the node cannot give up. Tombstones count only on a node that
     * is outgrown. */
    uint64_t held_len;
    uint64_t percent; /* `held_len` as a share of the budget */

    /* The voters' majority has so much more memory that tombstones give way too late for this
     * node. */
    bool is_outgrown;

    struct fsm_held held;
};

struct memory_check *memory_check_create(struct context *context);
void memory_check_destroy(struct memory_check *check);

/* Returns what the node may take. That is at most its limit: the machine's memory or the control
 * group's limit, whichever is less. Within that, the option `memory` decides. Its default is a
 * quarter of the limit beside a program, and otherwise three quarters of the machine's memory. */
uint64_t memory_check_find_memory(const struct memory_check *check);

/* Looks at the memory every few seconds, since a limit can change, and logs the start of a warning.
 * Call it at the end of each iteration of the event loop. */
void memory_check_turn(struct memory_check *check, uint64_t now_ns);

/* Measures the table, which the node must have. The result is valid until the next call. */
const struct memory_report *memory_check_report(struct memory_check *check);

/* Returns true if the node cannot give up three quarters of its budget, and then describes that. */
bool memory_check_warns(struct memory_check *check, char *out_what, size_t what_len);

/* Ends the text in `what` with a sentence that lists the namespaces, each with its size in units
 * that are called `unit_name`. */
void memory_check_append_ranking(const struct fsm_ranking *ranking, uint64_t unit,
                                 const char *unit_name, char *what, size_t what_len);

#endif
