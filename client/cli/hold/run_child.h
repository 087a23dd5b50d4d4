/* Runs a command for as long as a lease lasts.
 *
 * The job is the command and its descendants, unless they call setsid(). If the command succeeds,
 * the rest of the job may run on. If it fails or is stopped, the rest is stopped. Under `elect`,
 * each end of the command stops the rest.
 *
 * The command gets its own process group, the terminal if this process had it, and the signals that
 * are sent to this process. A watchdog process (watchdog.h) ends the job with the lease. */
#ifndef CLIENT_CLI_HOLD_RUN_CHILD_H_
#define CLIENT_CLI_HOLD_RUN_CHILD_H_

#include <signal.h>

#include "client/cli/cli.h"
#include "client/cli/hold/loss_watch.h"

struct run_plan {
    char *const *argv; /* the command and its arguments, NULL-terminated */
    uint64_t ttl_ms;
    /* Returns when the lease expires (see tenure_now_ns()), or 0 if it is lost. */
    uint64_t (*until_ns)(void *ctx);
    void *ctx;
    /* An eventfd that becomes readable when the lease's state changes, so that until_ns() must be
     * called at once; -1 if there is none. */
    int news_fd;
    bool nested; /* true if this process itself runs under another `hold` or `teardown` */
    bool quiet;  /* true if only failures are reported */
    const struct watched_lease *lease;
    /* NULL if the command runs only once. Otherwise this process keeps its standard input and
     * output for the next run, and sets the flag if it passes on a signal that asks it to end. */
    bool *out_asked_to_end;
};

/* Returns how long before its lease expires a command is sent SIGTERM: a sixth of the TTL, but at
 * most 5 s. */
uint64_t ahead_ns_of(uint64_t ttl_ms);

/* Runs the command and waits until the whole job has ended. The caller must have called
 * block_passed_signals(). This process gives up its standard input and output to the command.
 *
 * Returns EXIT_CODE_DONE and sets *out_code to the command's exit code: 128 + N if signal N ended
 * it or the wait for the rest, and 126 or 127 if it could not be run. Returns EXIT_CODE_LOST if the
 * job was signalled because the lease ended, and EXIT_CODE_INTERNAL if the watchdog failed.
 *
 * If SIGINT ended the command, SIGINT is pending for this process on return. If it came from ^C,
 * which reached only the command's group, it is sent to this process's whole group, so that a
 * calling script stops too. */
enum exit_code run_child(const struct run_plan *plan, int *out_code);

#endif
