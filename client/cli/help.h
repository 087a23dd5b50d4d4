/* What is generated from the command table (command_table.h). */
#ifndef CLIENT_CLI_HELP_H_
#define CLIENT_CLI_HELP_H_

#include "client/cli/command_table.h"

/* Prints the help of a command or a group of commands. If `command` is NULL, prints the overview of
 * all commands. */
void help_print(FILE *out, const struct cli_command *command);

/* Prints to standard error that `typed` is not a command of `group`, followed by a suggestion or
 * else the group's help. `typed` is NULL if the user gave no command, and `group` is NULL at the
 * top level. */
void help_refuse(const struct cli_command *group, const char *typed);

/* help_print_man() prints the generated part of the manual page, client/man/tenure.1.
 * help_print_completion() prints that of the shell completion, client/completion.sh. */
void help_print_man(void);
void help_print_completion(void);

#endif
