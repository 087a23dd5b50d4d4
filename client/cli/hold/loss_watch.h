/* A child process of the watchdog (watchdog.h) that watches one key and reports when its lease is
 * lost.
 *
 * The process that renews the lease may be stopped or killed, and a teardown learns of a loss only
 * from its next heartbeat. The watchdog cannot watch the key itself, because a call to the node
 * could delay its timer. If the watch fails, the watchdog still ends the command at the
 * deadline. */
#ifndef CLIENT_CLI_HOLD_LOSS_WATCH_H_
#define CLIENT_CLI_HOLD_LOSS_WATCH_H_

#include <limits.h>
#include <stdint.h>
#include <sys/types.h>

#include "client/cli/cli.h"

#define LOSS_WATCH_NAME "lease-watch" /* the name of the process, and its argv[0] */

/* The lease to watch for a loss. The strings are copies, since the originals may be in argv, which
 * the watchdog process overwrites to rename itself. */
struct watched_lease {
    char socket[PATH_MAX];
    /* The lease's namespace. This array, `key` and `owner` each fit the longest value that
     * docs/protocol.md allows, and a NUL. */
    char ns[64 + 1];
    char key[512 + 1];
    char owner[255 + 1];
    uint64_t token;
    /* True if the holder never re-establishes the lease, so that any end of it is a loss: a
     * teardown marker, or a lease with permits. */
    bool is_final;
};

/* The one-byte reports that the process which watches the lease sends to the watchdog (the process
 * that kills the command when its lease ends). */
enum loss_report {
    LOSS_REPORT_STARTED = 'w', /* the watch has begun, and the lease is not lost */
    LOSS_REPORT_REFUSED = 'r', /* the node does not serve the watch now; the process retries */
    LOSS_REPORT_LOST = 'l',
};

void watched_lease_init(struct watched_lease *lease, const struct cli *cli, const char *key,
                        uint64_t token, bool is_final);

/* Forks a process that watches the lease and reports its loss, and returns its pid. The process
 * dies with the caller. Its reports arrive on *out_fd. Returns -1 if a process or a descriptor
 * cannot be created. */
pid_t loss_watch_start(const struct watched_lease *lease, int *out_fd);

/* The main function of the process that watches a lease and reports its loss. main() calls it if
 * argv[0] is LOSS_WATCH_NAME. */
[[noreturn]] void loss_watch_run(void);

#endif
