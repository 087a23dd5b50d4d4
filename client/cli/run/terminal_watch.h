/* Tells `tenure run` of the signals that the terminal sends to the command's process group.
 *
 * Only a member of that group receives them, so a helper process joins it. The helper sends each
 * SIGINT, SIGQUIT, SIGHUP, SIGTTIN and SIGTTOU of the terminal on to its parent, which recognizes
 * them by the sender's pid. */
#ifndef CLIENT_CLI_RUN_TERMINAL_WATCH_H_
#define CLIENT_CLI_RUN_TERMINAL_WATCH_H_

#include <sys/types.h>

/* Zero it before use. */
struct terminal_watch {
    pid_t pid; /* 0 if the helper was never started */
    bool runs; /* true until the helper is reaped */
};

/* Starts the helper in `group`. Call it with the signals blocked, as child_open() leaves them.
 * Returns false if it could not be forked. */
bool terminal_watch_start(struct terminal_watch *watch, pid_t group);

/* Call it for each reaped child. */
void terminal_watch_on_exit(struct terminal_watch *watch, pid_t pid);

/* Lets the helper report the signals that it has received, and reaps it. */
void terminal_watch_stop(struct terminal_watch *watch);

#endif
