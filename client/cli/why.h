/* What `tenure describe` adds at a terminal or with --why: the processes that hold and wait, the
 * leases that have ended, and notes on what the cluster does not know. */
#ifndef CLIENT_CLI_WHY_H_
#define CLIENT_CLI_WHY_H_

#include "client/cli/cli.h"

/* Asks about the command's key, or else its prefix, in `ns` unless that is NULL. Returns a new
 * object with the arrays `callers`, `contenders`, `ended` and `notes`, or NULL with *out_failure.
 */
json_t *why_fetch(const struct cli *cli, const char *ns, struct tenure_failure *out_failure);

/* Returns true if a note says that waiters may be missing. */
bool why_is_partial(const json_t *why);

/* Prints each row about `key` as a sentence. With NULL, prints only why waiters may be missing.
 * At a terminal, the process comes first and generated owners are shortened. */
void why_print(const struct cli *cli, const json_t *why, const char *key);

/* If `why` has no trace of the key, prints what is known of a Redis lock of that name, provided
 * that the caller may read those. Returns that lock's namespace, or NULL if it printed nothing. */
const char *why_print_redis(const struct cli *cli, const json_t *why, const char *key);

#endif
