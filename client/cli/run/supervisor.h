/* The life of `tenure run`: it starts the node, waits until that is ready, runs the command, stays
 * for the commands of other nodes (joint_stop.h), and stops the node. */
#ifndef CLIENT_CLI_RUN_SUPERVISOR_H_
#define CLIENT_CLI_RUN_SUPERVISOR_H_

#include "client/cli/run/node_process.h"

/* Blocks the signals that are meant for the command, except those that ask for a stop. */
void supervisor_block_signals(void);

/* Returns when both the command in `options` and the node have ended. `client` is for the node's
 * socket. The time limits of a stop follow from options->stop_grace_ms, which must be set.
 *
 * Returns EXIT_CODE_DONE and sets *out_code to the command's exit code, or to 128 + N if signal N
 * asked for a stop before the command started. Returns EXIT_CODE_UNAVAILABLE if the node ended
 * permanently, and EXIT_CODE_INTERNAL if a process or a descriptor could not be created. */
enum exit_code supervisor_run(struct node_process *node, struct tenure_client *client,
                              const struct options *options, int *out_code);

#endif
