/* Runs a command for as long as a lease lasts.
 *
 * The command gets a process group of its own, and the terminal if we had it. It is asked to end
 * (SIGTERM) shortly before the lease would, and killed with all its group when the lease has ended;
 * a guard does that also where we can't (watchdog.h). Signals sent to us are passed on to it. */
#ifndef CLIENT_CLI_RUN_CHILD_H_
#define CLIENT_CLI_RUN_CHILD_H_

#include <signal.h>

#include "client/cli/cli.h"
#include "client/cli/loss_watch.h"

struct run_plan {
    char *const *argv; /* ended by NULL */
    uint64_t ttl_ms;
    uint64_t (*until_ns)(void *ctx); /* tenure_now_ns; when the lease ends. 0: it is lost */
    void *ctx;
    int news_fd; /* readable: ask until_ns at once, and read it. -1: none */
    bool nested; /* we run under a lease ourselves */
    const struct watched_lease *lease;
};

/* The signals by which people end a program, but for those that we were started to ignore. */
void ending_signals(sigset_t *out_signals);

/* Blocks the signals that run_child passes on, but for those of job control, so that none kills a
 * process that waits for its lease. */
void block_passed_signals(void);

/* How long before the deadline a command is told to end: 5 s or a sixth of the TTL. */
uint64_t ahead_ns_of(uint64_t ttl_ms);

/* Runs it and waits until it and its group have ended; block_passed_signals() must have been
 * called. Standard input and output are let go of: from now on they are the command's.
 *
 * DONE: *out_code is the command's own exit code, 128 + N where a signal ended it, or 126 or 127
 * where it could not be run. LOST: it was told to end, or killed, since the lease ended. INTERNAL:
 * it could not be guarded.
 *
 * Where SIGINT has ended the command it is pending for ourselves when this returns. If that was ^C,
 * which only the command's group got, our group gets it, too: the script that waits for us. */
enum exit_code run_child(const struct run_plan *plan, int *out_code);

#endif
