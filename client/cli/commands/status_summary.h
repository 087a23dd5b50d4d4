/* `status` at a terminal: the verdict, then what an operator looks at first. */
#ifndef CLIENT_CLI_COMMANDS_STATUS_SUMMARY_H_
#define CLIENT_CLI_COMMANDS_STATUS_SUMMARY_H_

#include "client/cli/cli.h"

/* Asks the node for its members, to name them; does without names if that fails. */
void status_summary_print(const struct cli *cli, const struct tenure_reply *status);

#endif
