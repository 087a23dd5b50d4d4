/* Keeps exit() from hanging or crashing in a process that embeds a node.
 *
 * exit() waits for the threads of libuv's pool, and a failed node or a frozen volume can block one
 * of them permanently. A forked child would wait for threads that it does not have. And a running
 * node would lose its libraries while it uses them. In these cases the hook ends the process after
 * the host's own exit handlers, but before the libraries' destructors. */
#ifndef NODE_OS_EXIT_HOOK_H_
#define NODE_OS_EXIT_HOOK_H_

/* Count the running nodes, so that exit() can end the process without waiting for their threads.
 * Call exit_hook_begin when a node starts, and exit_hook_end when it has stopped. Do not call
 * exit_hook_end for a node that has failed. */
void exit_hook_begin(void);
void exit_hook_end(void);

#endif
