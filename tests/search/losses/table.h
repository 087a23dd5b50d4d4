/* The real state machine, as the search of losses drives it: one command in each entry. */
#ifndef TESTS_SEARCH_LOSSES_TABLE_H_
#define TESTS_SEARCH_LOSSES_TABLE_H_

#include "fsm/fsm.h"

#define TABLE_NAMESPACE "n"
#define TABLE_LEN_MAX   2048u

/* A table as its snapshot, which can be copied. */
struct table_image {
    uint64_t digest;
    size_t len;
    uint8_t bytes[TABLE_LEN_MAX];
};

struct table {
    struct fsm *fsm;
    /* The session of the node that sends the commands, or 0 if it must open one. */
    uint64_t origin;
    uint64_t sequence;
};

/* Applies `op` as the entry at `index`. The result is valid until the next operation. */
const struct result *table_run_at(struct table *table, uint64_t index, const struct op *op);

/* Applies `op` as the next entry, after opening a session if it needs one. */
const struct result *table_run(struct table *table, const struct op *op);

/* Applies an entry without commands. */
void table_advance(struct table *table, uint64_t index, uint64_t clock_ms);

/* Returns the key's live lease, or zeros. */
struct lease_view table_lease(const struct fsm *fsm, const char *key);

void table_store(const struct fsm *fsm, struct table_image *out_image);

/* Requires that the snapshot loads, and gives the table that was stored. The caller destroys it. */
struct fsm *table_load(const struct table_image *image);

#endif
