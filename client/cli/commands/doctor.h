/* What other commands need of `doctor`, so that they never disagree about a node's health. */
#ifndef CLIENT_CLI_COMMANDS_DOCTOR_H_
#define CLIENT_CLI_COMMANDS_DOCTOR_H_

#include "client/cli/cli.h"

/* Returns how many problems `doctor` finds in this reply to `status`. Findings that are only
 * informational do not count. */
unsigned doctor_problem_count(const struct tenure_reply *status);

/* Prints to standard error each finding that says why others cannot reach this node, for a command
 * after which they will try to. */
void doctor_warn_of_addresses(const struct tenure_reply *status);

#endif
