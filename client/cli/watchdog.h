/* The guard of a command that runs under a lease: a small process that ends the command's process
 * group when the lease ends, whatever has become of the process that renews it. That one may have
 * been stopped, killed, or cut off from its node, and nobody may act as owner after the deadline.
 *
 *    deadline told ──► SIGTERM `ahead_ns` before it ──► SIGKILL at it
 *          ▲                       │
 *          └── a later one told ◄──┘
 *
 * SIGKILL also comes as soon as the cluster shows that the lease is lost (loss_watch.h).
 *
 * It has a session of its own, where neither ^Z nor a signal to the command line's group reaches
 * it, and holds no file of the command. All signals to the group go through it, since it alone can
 * tell that the group's number has not been given to a stranger: a dead child of its own, which it
 * does not collect, stays a member for as long as it lives. */
#ifndef CLIENT_CLI_WATCHDOG_H_
#define CLIENT_CLI_WATCHDOG_H_

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "client/cli/loss_watch.h"

struct watchdog {
    pid_t pid; /* a child of ours; 0: there is none */
    int control_fd;
};

struct watchdog_plan {
    pid_t group;       /* of our session, with a leader that was not collected */
    uint64_t until_ns; /* tenure_now_ns; the deadline */
    uint64_t ahead_ns;
    char *const *argv; /* the command, which ends the arguments of this process */
    bool nested;       /* under another lease, too, whose end may be told by killing this process */
    const struct watched_lease *lease;
};

/* When this returns the group is guarded. False: no process or no descriptor was left. */
bool watchdog_start(struct watchdog *watchdog, const struct watchdog_plan *plan);

/* Waits until the guard watches the key, or has found that it cannot. False: the timeout passed. */
bool watchdog_await_watch(const struct watchdog *watchdog, int timeout_ms);

/* The lease lasts until then. */
void watchdog_extend(const struct watchdog *watchdog, uint64_t until_ns);

/* Send that signal to the group. */
void watchdog_signal(const struct watchdog *watchdog, int signal_number);

/* Kills what is left of the group, ends the guard and collects it. True: the command was told to
 * end, or killed, by the clock or for a loss. */
bool watchdog_end(struct watchdog *watchdog);

#endif
