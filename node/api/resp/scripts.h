/* Recognizes the Lua scripts of lock clients by their SHA-1, and maps each to one verb (task.h),
 * which needs neither the script's text nor the Lua process. Pure. */
#ifndef NODE_API_RESP_SCRIPTS_H_
#define NODE_API_RESP_SCRIPTS_H_

#include "node/api/resp/core/script_cache.h"
#include "node/api/resp/task.h"

#define RESP_SCRIPTS_MAX     64u /* limit on scripts added with --redis-scripts */
#define RESP_SCRIPTS_WHY_LEN 320u

/* A built-in lock operation that the node executes in place of a Redis client's Lua script, which
 * it recognizes by its SHA-1. Every such script takes one key, and the lock's value as its first
 * argument. */
struct resp_row {
    const char *name;
    enum resp_verb verb;
    enum resp_style style;
    /* The arguments that the Lua script takes after the lock's value, one letter for each. `t`: the
     * TTL in ms. `n`: the length of the prefix of the value that identifies the client. `r`: 1 to
     * replace the TTL, 0 to add to it. `d`: 1 to claim the key with a teardown marker, 0 for a
     * normal claim. */
    const char *args;
};

/* The scripts that an operator has added with --redis-scripts. A zeroed struct is empty. */
struct resp_scripts {
    uint32_t count;
    struct {
        char digest[RESP_DIGEST_LEN + 1];
        const struct resp_row *row;
    } items[RESP_SCRIPTS_MAX];
};

/* Parses the value of --redis-scripts, which may be empty: a list `SHA1=ROW,...` that maps the
 * digests of Lua scripts to the names of built-in behaviours. Returns false, with a message in
 * `out_why`, if it is invalid. */
[[nodiscard]] bool resp_scripts_read(struct slice text, struct resp_scripts *out_scripts,
                                     char out_why[RESP_SCRIPTS_WHY_LEN]);

/* Returns the behaviour of the built-in or added script with this SHA-1, given in upper- or
 * lower-case hex. Returns NULL if the script is unknown. */
const struct resp_row *resp_scripts_find(const struct resp_scripts *scripts, struct slice digest);

bool resp_scripts_built_in(struct slice digest);

/* Copies a SHA-1 in lower case, with a NUL. Returns false if `text` is not 40 hex digits. */
[[nodiscard]] bool resp_digest_read(struct slice text, char out_digest[RESP_DIGEST_LEN + 1]);

/* Parses the arguments of an EVAL or EVALSHA for `row` into *action, whose database stays. Returns
 * NULL, or a static error reply if the row cannot take them. */
[[nodiscard]] const char *resp_row_parse(const struct resp_row *row,
                                         const struct resp_command *command,
                                         struct resp_action *action);

/* Parses a TTL in units of `unit_ms` into *action. Returns false if it is no lock's TTL. One below
 * the minimum is raised. One above the maximum is not shortened, since a lock must not end early.
 */
[[nodiscard]] bool resp_ttl_parse(struct slice arg, uint64_t unit_ms, struct resp_action *action);

#endif
