/* The commands that the port offers. One that speaks of the connection is answered here; one that
 * needs the lease table is checked and becomes an order (task.h). No input or output. */
#ifndef NODE_API_RESP_COMMANDS_H_
#define NODE_API_RESP_COMMANDS_H_

#include "fsm/base/histogram.h"
#include "node/api/resp/scripts.h"
#include "node/config/password.h"

struct resp_stats {
    uint64_t connections_dropped; /* for what they sent, or did not send or read in time */
    uint64_t commands;
    uint64_t errors; /* replies */
    uint64_t auth_failures;
    struct histogram durations; /* from a request to the dispatcher until its answer */
};

/* What the connections of a port share. */
struct resp_shared {
    const struct password *password; /* borrowed; NULL: none is asked for */
    const char *version;             /* Tenure's; static */
    bool (*is_serving)(void *ctx);   /* true if a lock is expected to work here now */
    void *serving_ctx;
    struct resp_scripts scripts;
    struct resp_stats stats;
    struct resp_table table;
};

/* What commands know and change of their connection. */
struct resp_caller {
    struct resp_shared *shared;
    struct resp_writer writer;
    uint64_t id;
    uint32_t database;
    bool authenticated;
    bool in_multi; /* MULTI was refused, and so is all up to its EXEC */
    bool quit;
};

/* True: *out_action is to be carried out. False: the reply is written. */
bool resp_command_run(struct resp_caller *caller, const struct resp_command *command,
                      struct resp_action *out_action);

#endif
