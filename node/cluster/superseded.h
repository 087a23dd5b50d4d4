/* The marker file `superseded` in a data directory says that a recovery has stopped this node.
 *
 * The nodes that stop (meeting.h) may be a majority of their own generation. If a supervisor
 * restarted them, they would serve their lease table until they met the other generation again.
 * With the marker they do not start at all. */
#ifndef NODE_CLUSTER_SUPERSEDED_H_
#define NODE_CLUSTER_SUPERSEDED_H_

#include <stdint.h>

enum superseded {
    /* The data directory has no file `superseded`: no recovery is known to have left this node
     * out. */
    SUPERSEDED_NOT,
    /* The cluster was recovered without this node, and runs on elsewhere. */
    SUPERSEDED_OLDER,
    /* The cluster was recovered both here and elsewhere; an operator must choose one. */
    SUPERSEDED_TWICE,
    /* This node had no leader when it met a recovery that was made on no member that it knows. */
    SUPERSEDED_LEADERLESS,
    /* This node belongs to a recovery on a removed node, and the cluster has gone on without it. */
    SUPERSEDED_DISOWNED,
    /* The disk failed, as errno says, so the node may have been stopped for any of these reasons.
     */
    SUPERSEDED_UNREADABLE,
};

/* Writes the file `superseded` in `dir`, which keeps the node from starting. `generation` is that
 * of the peer that it met. Returns 0 or an errno value. Blocks. */
int superseded_mark(const char *dir, enum superseded how, uint64_t generation);

/* Reads the file `superseded` in `dir`, and returns why the node has stopped. Sets *out_generation
 * to the generation that it met, or to 0 if the file is missing or names none. */
enum superseded superseded_read(const char *dir, uint64_t *out_generation);

/* Deletes the file `superseded`, which keeps the node from starting, after a recovery or restore
 * has made a new cluster of this node. Returns false if the file could not be durably removed. */
bool superseded_forget(const char *dir);

/* Returns the message for the operator: why a recovery of the cluster keeps this node from running,
 * and what to do. */
const char *superseded_why(enum superseded how);

#endif
