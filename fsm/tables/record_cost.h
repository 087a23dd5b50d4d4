/* What a record costs a node: its bytes in the table, and its row in one snapshot. A node budgets
 * its memory by these costs (fsm_memory.h). No result depends on them.
 *
 * A record's names and metadata count twice, since the snapshot repeats them. The constants are the
 * rest beside the record's struct: malloc's header, its entry in a queue by time, and the numbers
 * in its row. */
#ifndef FSM_TABLES_RECORD_COST_H_
#define FSM_TABLES_RECORD_COST_H_

#include <stddef.h>
#include <stdint.h>

#define RECORD_COST_LEASE     82u
#define RECORD_COST_OWNER     50u
#define RECORD_COST_DEPARTURE 44u
#define RECORD_COST_TOMBSTONE 62u
#define RECORD_COST_NAMESPACE 512u
#define RECORD_COST_INDEXES   24u /* a lease's usual part of its namespace's indexes */

static inline uint64_t record_cost_of_bytes(size_t len)
{
    return 2 * (uint64_t)len;
}

#endif
