/* How a process ends that has nodes inside.
 *
 * exit() waits for the threads of libuv's pool, and one of them may be held for ever: by a node
 * that has failed, or by a volume that is frozen. A child that was forked waits for threads that it
 * never had. And a node that still runs would lose its libraries while it uses them. In these cases
 * the process ends when the host's own handlers are done, before the libraries are taken apart. */
#ifndef NODE_OS_EXIT_HOOK_H_
#define NODE_OS_EXIT_HOOK_H_

/* Around the life of each node; one that has failed lives for ever. */
void exit_hook_begin(void);
void exit_hook_end(void);

#endif
