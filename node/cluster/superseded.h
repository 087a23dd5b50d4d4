/* The mark of a node that its cluster was recovered without: `superseded` in its data directory.
 *
 * Nodes that were left behind may still be a majority of the old cluster, and whatever starts them
 * again would have them serve the old table for as long as they don't meet the new one. With the
 * mark they don't start at all. */
#ifndef NODE_CLUSTER_SUPERSEDED_H_
#define NODE_CLUSTER_SUPERSEDED_H_

#include <stdbool.h>
#include <stdint.h>

enum superseded {
    SUPERSEDED_NOT,   /* there is no mark */
    SUPERSEDED_OLDER, /* the cluster goes on elsewhere */
    SUPERSEDED_TWICE, /* it was recovered elsewhere too; a person has to choose */
};

/* `generation` is the one that was met. As best as can be: the node stops in any case. Blocks. */
void superseded_mark(const char *dir, enum superseded how, uint64_t generation);

/* *out_generation is 0 where there is no mark or it says nothing. */
enum superseded superseded_read(const char *dir, uint64_t *out_generation);

/* That very node was recovered, and is its cluster now. False where the mark stays. */
bool superseded_forget(const char *dir);

/* What people are told, and what they can do. */
const char *superseded_why(enum superseded how);

#endif
