/* Tells a person what a silent command is waiting for. Nothing is printed unless standard error is
 * a terminal. Every notice is one line that begins with "tenure: waiting ". */
#ifndef CLIENT_CLI_WAIT_NOTICE_H_
#define CLIENT_CLI_WAIT_NOTICE_H_

#include "client/cli/cli.h"

/* Schedules a notice that tells the user what the command is waiting for. It appears after one
 * second, unless the command has printed something or ended by then, and names the socket if no
 * node listens there. With --quiet there is no notice. Call this at most once. */
void wait_notice_start(const struct cli *cli);

/* Schedules the notice of wait_notice_start() again, after the user has answered a question. */
void wait_notice_restart(void);

/* Cancels the "waiting for ..." notice that wait_notice_start() scheduled. Call it when the command
 * prints something or ends. */
void wait_notice_cancel(void);

/* Prints "tenure: waiting for WHAT" immediately, if standard error is a terminal. */
void wait_notice_print(const char *what);

#endif
