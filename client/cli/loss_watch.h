/* A child process of the watchdog (watchdog.h) that watches one key and reports when its lease is
 * lost.
 *
 * The process that renews the lease may be stopped or killed, and a teardown learns of a loss only
 * from its next heartbeat. The watchdog cannot watch the key itself, because a call to the node
 * could delay its timer. If the watch fails, the watchdog still ends the command at the
 * deadline. */
#ifndef CLIENT_CLI_LOSS_WATCH_H_
#define CLIENT_CLI_LOSS_WATCH_H_

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "client/cli/cli.h"

#define LOSS_WATCH_NAME "lease-watch" /* the name of the process, and its argv[0] */

/* The lease to watch. The strings are copies, since the watchdog overwrites its command line. */
struct watched_lease {
    char socket[PATH_MAX];
    char ns[64 + 1]; /* this and the next two have the maximum lengths of docs/protocol.md */
    char key[512 + 1];
    char owner[255 + 1];
    uint64_t token;
    bool is_marker;
};

/* The reports that the loss watch process sends to the watchdog, one byte each. */
enum loss_report {
    LOSS_REPORT_STARTED = 'w', /* the watch has begun, and the lease is not lost */
    LOSS_REPORT_REFUSED = 'r', /* the node does not serve the watch now; the process retries */
    LOSS_REPORT_LOST = 'l',
};

void watched_lease_init(struct watched_lease *lease, const struct cli *cli, uint64_t token,
                        bool is_marker);

/* Forks the loss watch process, which dies with the caller, and returns its pid. Its reports arrive
 * on *out_fd. Returns -1 if a process or a descriptor cannot be created. */
pid_t loss_watch_start(const struct watched_lease *lease, int *out_fd);

/* The main function of the loss watch process. main() calls it if argv[0] is LOSS_WATCH_NAME. */
__attribute__((noreturn)) void loss_watch_run(void);

#endif
