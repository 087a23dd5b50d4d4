/* `status` at a terminal: the verdict, then what an operator looks at first. */
#ifndef CLIENT_CLI_COMMANDS_STATUS_SUMMARY_H_
#define CLIENT_CLI_COMMANDS_STATUS_SUMMARY_H_

#include "client/cli/cli.h"

/* Prints a summary of `status` for a person. It asks the node for the members' names, and leaves
 * the names out if that call fails. */
void status_summary_print(const struct cli *cli, const struct tenure_reply *status);

#endif
