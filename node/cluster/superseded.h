/* The marker file `superseded` in a data directory says that the cluster was recovered without this
 * node.
 *
 * The nodes that a recovery left behind may still be a majority of the old cluster. If a supervisor
 * restarted them, they would serve the old lease table until they met the new cluster. With the
 * marker they do not start at all. */
#ifndef NODE_CLUSTER_SUPERSEDED_H_
#define NODE_CLUSTER_SUPERSEDED_H_

#include <stdbool.h>
#include <stdint.h>

enum superseded {
    /* The data directory has no file `superseded`: no recovery is known to have left this node
     * out. */
    SUPERSEDED_NOT,
    /* The cluster was recovered without this node, and runs on elsewhere. */
    SUPERSEDED_OLDER,
    /* The cluster was recovered both here and elsewhere; an operator must choose one. */
    SUPERSEDED_TWICE,
};

/* Writes the file `superseded` in `dir`, which keeps a node from starting after the cluster was
 * recovered without it. `generation` is the recovered cluster's generation, a number that each
 * recovery raises. Errors are ignored, since the node stops in any case. Blocks. */
void superseded_mark(const char *dir, enum superseded how, uint64_t generation);

/* Reads the file `superseded` in `dir`, and returns whether the cluster was recovered without this
 * node. Sets *out_generation to the recovered cluster's generation (a number that each recovery
 * raises), or to 0 if the file is missing or names none. */
enum superseded superseded_read(const char *dir, uint64_t *out_generation);

/* Deletes the file `superseded`, which keeps the node from starting, after a recovery or restore
 * has made a new cluster of this node. Returns false if the file could not be durably removed. */
bool superseded_forget(const char *dir);

/* Returns the message for the operator: why a recovery of the cluster keeps this node from running,
 * and what to do. */
const char *superseded_why(enum superseded how);

#endif
