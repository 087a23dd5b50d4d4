/* What is generated from the command table (command_table.h). */
#ifndef CLIENT_CLI_HELP_H_
#define CLIENT_CLI_HELP_H_

#include "client/cli/command_table.h"

/* Prints the help of a command or a group; NULL: the overview. */
void help_print(FILE *out, const struct cli_command *command);

/* Says on standard error that `typed` (NULL: nothing) is no command of `group` (NULL: the top
 * level), with a suggestion or else the group's help. */
void help_refuse(const struct cli_command *group, const char *typed);

/* Print the generated part of client/man/tenure.1, and that of client/completion.sh. */
void help_print_man(void);
void help_print_completion(void);

#endif
