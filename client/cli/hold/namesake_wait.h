/* Keeps a waiting `claim` or `acquire` apart from a waiting `hold` with the same owner name.
 *
 * The node grants a key to every waiter of one owner, and each grant replaces the one before. So
 * such a command shares the name lock (acquire_lock.h) while it waits. That keeps a `hold` out of
 * the queue, but not another `claim`. */
#ifndef CLIENT_CLI_HOLD_NAMESAKE_WAIT_H_
#define CLIENT_CLI_HOLD_NAMESAKE_WAIT_H_

#include "client/cli/cli.h"

/* Runs `command` after the holds that already wait under its owner name, and takes that time off
 * cli->options. Returns EXIT_CODE_REFUSED instead if --wait ends while one of them has the key. */
enum exit_code run_after_namesakes(struct cli *cli, enum exit_code (*command)(struct cli *cli));

#endif
