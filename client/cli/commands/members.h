/* What commands that change the membership need to know about the members. */
#ifndef CLIENT_CLI_COMMANDS_MEMBERS_H_
#define CLIENT_CLI_COMMANDS_MEMBERS_H_

#include "client/cli/cli.h"

/* Finds the id of the member that `word` names: a whole id, a name, or a prefix of exactly one
 * member's id or name. Returns EXIT_CODE_DONE, or prints an error and returns its exit code. */
enum exit_code members_resolve(const struct cli *cli, const char *word, uint64_t *out_id);

/* Asks the user to confirm `cluster leave` if this node is one of three voters and no other member
 * can take its place. Returns EXIT_CODE_DONE if the node may leave; otherwise prints the reason. */
enum exit_code members_confirm_leave(const struct cli *cli);

#endif
