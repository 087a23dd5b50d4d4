/* Iterates over the records of a snapshot's large sections as they were at one moment, while
 * commands continue to change them.
 *
 * The iterator walks the live table. Before a record that it has not reached yet is changed or
 * removed, the record is copied. For a new record, a placeholder says that it was absent. When the
 * walk reaches a copy or placeholder, it returns that instead of the live record. So only records
 * that change are copied, and records need no extra fields for this.
 *
 * Driven by snapshot.c. */
#ifndef FSM_SNAPSHOT_SNAPSHOT_ROWS_H_
#define FSM_SNAPSHOT_SNAPSHOT_ROWS_H_

#include "fsm/fsm_state.h"

/* One record to write to a snapshot. It refers to its owner by name; the writer replaces the name
 * with the owner's record number. */
struct row {
    enum record_kind kind;
    bool absent; /* true if the record was created after the snapshot began: skip it */
    size_t namespace_number;
    struct slice owner;  /* name of the owner that the record refers to; absent if none */
    uint64_t owner_hash; /* hash of the namespace and name of the record's owner */
    /* The record's encoded fields, without the leading numbers of its namespace and owner. */
    struct slice fields;
};

struct snapshot_rows;

/* Starts an iteration over the state as it is now. Call it between two log entries. Takes time in
 * proportion to the namespaces and the pending purges and release_alls. Destroy the iterator before
 * the fsm. */
struct snapshot_rows *snapshot_rows_create(const struct fsm *fsm);
void snapshot_rows_destroy(struct snapshot_rows *rows);

/* Outputs the next row, which is valid until the next call or the next fsm_apply. Returns false at
 * the end. */
bool snapshot_rows_next(struct snapshot_rows *rows, struct row *out_row);

/* Returns the bytes of all copies that were made so far of records that changed. */
size_t snapshot_rows_copied_len(const struct snapshot_rows *rows);

#endif
