/* What `status` needs of `doctor`, so that the two never disagree about a node's health. */
#ifndef CLIENT_CLI_COMMANDS_DOCTOR_H_
#define CLIENT_CLI_COMMANDS_DOCTOR_H_

#include "client/cli/cli.h"

/* Returns how many problems `doctor` finds in this reply to `status`. Findings that are only
 * informational do not count. */
unsigned doctor_problem_count(const struct tenure_reply *status);

#endif
