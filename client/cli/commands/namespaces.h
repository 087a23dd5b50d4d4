/* Walks through the namespaces that have leases, and that the caller may read. */
#ifndef CLIENT_CLI_COMMANDS_NAMESPACES_H_
#define CLIENT_CLI_COMMANDS_NAMESPACES_H_

#include "client/cli/cli.h"

#define NAMESPACE_NAME_LEN_MAX 64u

/* Zero it to begin at the first namespace, or set `name` to begin behind that one. Free `page` with
 * tenure_reply_free() at the end. */
struct namespace_walk {
    char name[NAMESPACE_NAME_LEN_MAX + 1]; /* the present namespace */
    struct tenure_reply row;               /* its row of `page` */
    struct tenure_reply *page;             /* the last reply to `namespaces` */
    size_t next_idx;
    enum exit_code code;
};

/* Moves to the next namespace. Returns false at the end, and after an error, which it prints and
 * stores in walk->code. */
bool namespace_walk_next(const struct cli *cli, struct namespace_walk *walk);

#endif
