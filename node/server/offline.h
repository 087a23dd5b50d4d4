/* What tenured does to files while no node runs on them:
 *
 *   --inspect PATH   what a data directory or a snapshot file holds
 *   --recover DIR    go on as a cluster of one after the loss of a quorum
 *   --restore FILE   begin a new cluster with a snapshot, in the directory of --data
 *
 * `tenure` has commands for them, and executes tenured. */
#ifndef NODE_SERVER_OFFLINE_H_
#define NODE_SERVER_OFFLINE_H_

#include "node/server/node.h"

/* Returns true if the command line has --inspect, --recover or --restore. */
bool offline_asked(int argc, char **argv);

/* Runs --inspect, --recover or --restore on a stopped node's data directory, and prints its result
 * or the reason for its failure. The exit codes mean the same as those of a starting node. */
enum node_exit offline_run(int argc, char **argv);

#endif
