/* The key of `hold`, `elect` or `teardown`: waits for it, keeps it while the command runs, and
 * releases it. Outcomes and errors are printed to standard error.
 *
 * With --limit or --shared the lease is on a key that no other process has, and carries a permit on
 * the key that the user named. */
#ifndef CLIENT_CLI_HOLD_HELD_KEY_H_
#define CLIENT_CLI_HOLD_HELD_KEY_H_

#include "client/cli/hold/lease_news.h"

enum held_key_kind {
    HELD_KEY_LEASE,
    HELD_KEY_LEADERSHIP, /* a lease, for which the process always waits in the fair queue */
    HELD_KEY_MARKER,     /* a teardown marker */
};

/* What the caller needs to know of a grant to run a command under it. */
struct held_key_grant {
    const char *key; /* the key of the lease; valid until held_key_destroy() */
    uint64_t token;
    uint64_t ttl_ms;
    bool is_final; /* true if the lease is not re-established should the cluster lose it */
    struct lease_news *news;
};

struct held_key;

/* Checks the options, and blocks the signals that run_child() passes on. Acquires nothing yet.
 * Returns EXIT_CODE_DONE, or prints an error and returns its exit code. */
enum exit_code held_key_create(struct cli *cli, enum held_key_kind kind,
                               struct held_key **out_held);

/* Tries to acquire the key until --wait is over. Returns true, and fills *out_grant, if it was
 * granted. Otherwise returns false with the exit code in *out_code. If a signal ended the wait,
 * that is EXIT_CODE_DONE, and cli->own_code names the signal. */
bool held_key_obtain(struct held_key *held, struct held_key_grant *out_grant,
                     enum exit_code *out_code);

/* Returns when the lease of the struct held_key `ctx` expires, or 0 if it is lost. Prints a
 * notice once if it has been re-established under a new token. Only for a running command. */
uint64_t held_key_until_ns(void *ctx);

/* Releases what is left of a lost lease, and prepares the next held_key_obtain(), which asks no
 * earlier than `again_ns` and does not give up on a node that is down. */
void held_key_start_over(struct held_key *held, uint64_t again_ns);

/* Releases the key, if it is held, and frees `held`. It may free cli->client and set it to NULL. */
void held_key_destroy(struct held_key *held);

#endif
