/* The Lua scripts of lock clients, known by their SHA-1: each stands for one verb. There is no
 * interpreter, no text of a script and no cache, so every node knows the same ones at all times.
 * Pure. */
#ifndef NODE_API_RESP_SCRIPTS_H_
#define NODE_API_RESP_SCRIPTS_H_

#include "node/api/resp/task.h"

#define RESP_DIGEST_LEN      40u /* hexadecimal */
#define RESP_SCRIPTS_MAX     64u /* of an operator */
#define RESP_SCRIPTS_WHY_LEN 320u

/* What a script does. It has one key; its first argument is the lock's value. */
struct resp_row {
    const char *name;
    enum resp_verb verb;
    enum resp_style style;
    /* A letter for each further argument: `t` TTL in ms, `n` length of the token in the value,
     * `r` 1 to replace the TTL and 0 to add to it, `d` 1 to destroy and 0 not to. */
    const char *args;
};

/* The scripts that an operator has added. Zeroed: none. */
struct resp_scripts {
    uint32_t count;
    struct {
        char digest[RESP_DIGEST_LEN + 1];
        const struct resp_row *row;
    } items[RESP_SCRIPTS_MAX];
};

/* Reads `SHA1=ROW,...`, which may be empty. False with a sentence. */
NODISCARD bool resp_scripts_read(struct slice text, struct resp_scripts *out_scripts,
                                 char out_why[RESP_SCRIPTS_WHY_LEN]);

/* The row of a digest in either case, built in or added; NULL: it is not known. */
const struct resp_row *resp_scripts_find(const struct resp_scripts *scripts, struct slice digest);

#endif
