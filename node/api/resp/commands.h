/* The commands of the Redis port. A command about the connection, such as AUTH or PING, is answered
 * at once (connection.h). A command that needs the lease table is validated and turned into a
 * `struct resp_action` (task.h). This module does no I/O. */
#ifndef NODE_API_RESP_COMMANDS_H_
#define NODE_API_RESP_COMMANDS_H_

#include "fsm/base/histogram.h"
#include "node/api/resp/core/refusals.h"
#include "node/api/resp/scripts.h"
#include "node/api/resp/sentinel.h"
#include "node/config/password.h"

struct resp_stats {
    uint64_t connections_dropped; /* connections closed for bad input, a limit or a timeout */
    uint64_t commands;
    uint64_t errors; /* error replies sent */
    uint64_t auth_failures;
    struct resp_refusals refusals;
    uint64_t refused_ns;        /* when the last refusal was */
    uint64_t lua_runs;          /* jobs for the Lua process */
    struct histogram durations; /* latency of requests to the dispatcher */
};

struct resp_caller;

/* The name and secret of an AUTH command. */
struct resp_login {
    struct slice name;  /* absent for the user `default` */
    struct slice token; /* absent if the secret is meant as the port's password */
    bool matches; /* the user is `default`, and the secret is that password or there is none */
};

/* The state that all connections of a Redis port share. */
struct resp_shared {
    const struct password *password; /* borrowed; NULL if the port requires no password */
    const char *version;             /* Tenure's version; a static string */
    bool (*is_serving)(void *ctx);   /* returns true if this node can serve locks now */
    void *serving_ctx;

    /* Decides a login: OK, DENIED or NO_LEADER. Returns BUSY if the verdict has to wait; the same
     * command is then run again when it is there. */
    enum status (*log_in)(struct resp_caller *caller, const struct resp_login *login);

    /* Called after a refusal has been recorded in `stats`. May be NULL. */
    void (*on_refusal)(struct resp_caller *caller);

    bool runs_lua; /* the Lua process can be started */
    struct script_cache cache;
    struct resp_scripts scripts;
    struct resp_sentinel_shared sentinel;
    struct resp_stats stats;
    struct resp_table table;
};

enum resp_way {
    RESP_WAY_NONE,
    RESP_WAY_TEXT,
    RESP_WAY_ROW,
};

/* The script of a connection's current command or transaction (eval.h). */
struct resp_eval {
    char digest[RESP_DIGEST_LEN + 1]; /* empty if there is no script */
    enum resp_way other_way;          /* what is left to try if the script is declined */
    struct buf command;               /* a copy of the command, if there is another way */
};

/* The state of one connection that commands read and change. */
struct resp_caller {
    struct resp_shared *shared;
    struct resp_writer writer;
    uint64_t id;
    uint32_t database;
    struct resp_eval eval;
    bool authenticated;
    bool awaits_login; /* the last command did nothing, because log_in() returned BUSY */
    struct resp_transaction *transaction; /* borrowed from the connection's task */
    bool is_redis_py;                     /* the client has given that name in CLIENT SETINFO */
    bool quit; /* the connection ends when its current command is answered */
    struct resp_sentinel sentinel;
};

/* Runs one command. Returns true if the command needs the lease table; the caller must then execute
 * *out_action (task.h). Returns false if the reply has already been written to caller->writer. */
bool resp_command_run(struct resp_caller *caller, const struct resp_command *command,
                      struct resp_action *out_action);

#endif
