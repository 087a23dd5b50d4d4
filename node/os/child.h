/* Runs a helper program of Tenure's as a child process. The child inherits no memory or descriptor,
 * and of the environment only LD_LIBRARY_PATH. Its standard input and error are a socket to the
 * node, which so learns why the loader has failed. No signal handler is installed, so an embedded
 * node does not disturb its host. */
#ifndef NODE_OS_CHILD_H_
#define NODE_OS_CHILD_H_

#include <sys/types.h>

#define CHILD_DYING_MAX 8u

/* A child and its predecessors. A zeroed struct has none. */
struct child {
    pid_t pid;                    /* 0: none is running */
    pid_t dying[CHILD_DYING_MAX]; /* those that were killed, and are not reaped yet */
    unsigned dying_count;
};

/* Starts `program` with one argument. It is looked for beside the running program or this library,
 * and then in libexec/tenure. No child may be running, and fewer than CHILD_DYING_MAX dying.
 * Returns an errno, or 0 and the node's end of the socket, which the caller owns. */
int child_start(struct child *child, const char *program, const char *argument, int *out_fd);

/* Kills the running child without waiting for it. */
void child_kill(struct child *child);

/* Reaps the killed children that have exited, and returns how many have not. */
unsigned child_reap(struct child *child);

/* Blocks until all killed children have exited. */
void child_wait(struct child *child);

#endif
