/* The records of the large sections of a snapshot, in its order and as they were at one moment,
 * while commands go on changing them.
 *
 * A walk goes through the live table. Before a record that the walk has not reached yet changes or
 * goes, its row is copied; for a record that is new, a note says that it was absent. Where the walk
 * meets a copy or a note, that counts instead of the table. So nothing is copied but what changes
 * meanwhile, and the records themselves carry nothing for it.
 *
 * Driven by snapshot.c. */
#ifndef FSM_SNAPSHOT_ROWS_H_
#define FSM_SNAPSHOT_ROWS_H_

#include "fsm/fsm_state.h"

/* A record, with names where the snapshot has the numbers of other records. */
struct row {
    enum record_kind kind;
    bool absent; /* it is newer than the moment; nothing else is set */
    size_t namespace_number;
    struct slice owner;  /* that it refers to; absent: none */
    uint64_t owner_hash; /* equal for equal owners */
    struct slice fields; /* encoded: those behind the references */
};

struct snapshot_rows;

/* The moment is now, between two entries. Costs as much as there are namespaces and marks. Destroy
 * it before the fsm. */
struct snapshot_rows *snapshot_rows_create(const struct fsm *fsm);
void snapshot_rows_destroy(struct snapshot_rows *rows);

/* The next row, valid until the next call or entry; false behind the last. */
bool snapshot_rows_next(struct snapshot_rows *rows, struct row *out_row);

#endif
