/* Runs the commands of one job from the node, scripts among them, on the job's copy of a key. */
#ifndef NODE_LUA_JOB_H_
#define NODE_LUA_JOB_H_

#include "node/api/resp/core/lua_message.h"

/* The state of the job that is running. One struct serves all jobs. */
struct job {
    struct lua_message message; /* the job, which becomes its answer */
    struct resp_writer replies;
    struct resp_writer called; /* the reply to the script's last redis.call */
    uint8_t other_name[KEY_LEN_MAX];
    char why[200];
    unsigned short random[3]; /* the state of math.random */

    /* These two belong to the script that is running. */
    bool read_only;
    bool resp3; /* it has called redis.setresp(3) */
};

/* Allocates all that jobs will need. */
void job_init(struct job *job);

/* Runs job->message, and replaces it by the answer, which points into `job`. */
void job_run(struct job *job);

/* Must be called before a command uses a key. Ends the job unless that is the job's key. */
void job_use_key(struct job *job, struct slice key);

/* Ends the job as one that needs something that is not offered. The reason must contain no key or
 * value, since the node logs it. */
[[noreturn, gnu::format(printf, 2, 3)]] void job_refuse(struct job *job, const char *format, ...);

#endif
