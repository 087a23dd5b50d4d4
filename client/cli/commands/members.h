/* What commands that change the membership need to know about the members. */
#ifndef CLIENT_CLI_COMMANDS_MEMBERS_H_
#define CLIENT_CLI_COMMANDS_MEMBERS_H_

#include "client/cli/cli.h"

/* The id of the member that `word` names: a whole id, a name, or a prefix of exactly one member's
 * id or name. Unless it returns EXIT_CODE_DONE it has said why. */
enum exit_code members_resolve(const struct cli *cli, const char *word, uint64_t *out_id);

/* Asks the user if this node is one of three voters and no other member can take its place. Unless
 * it returns EXIT_CODE_DONE the node must not leave, and it has said why. */
enum exit_code members_confirm_leave(const struct cli *cli);

#endif
