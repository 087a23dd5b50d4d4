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
    SUPERSEDED_NOT,   /* the directory has no marker file */
    SUPERSEDED_OLDER, /* a newer generation of the cluster runs without this node */
    /* The cluster was recovered both here and elsewhere; an operator must choose one. */
    SUPERSEDED_TWICE,
};

/* Writes the marker file in `dir`. `generation` is that of the peer that superseded this node.
 * Errors are ignored, since the node stops in any case. Blocks. */
void superseded_mark(const char *dir, enum superseded how, uint64_t generation);

/* Reads the marker file in `dir`. Sets *out_generation to the generation recorded there, or to 0 if
 * the file is missing or names none. */
enum superseded superseded_read(const char *dir, uint64_t *out_generation);

/* Deletes the marker file, after a recovery or restore has made this node the cluster. Returns
 * false if the file could not be durably removed. */
bool superseded_forget(const char *dir);

/* Returns the message for the operator: why the node is superseded, and what to do. */
const char *superseded_why(enum superseded how);

#endif
