/* The two processes in which a node runs Lua scripts (node/lua), and the jobs that wait for them.
 *
 * Every job starts in the first process, whose budget is so small that no job holds up the others.
 * A job that exceeds it, or during which the process dies, starts again in the second. That one has
 * a larger budget and a lower priority. A job has no effect but its answer, so it can be repeated.
 * A process that has died is started again for the next job. */
#ifndef NODE_API_RESP_LUA_POOL_H_
#define NODE_API_RESP_LUA_POOL_H_

#include "fsm/base/list.h"
#include "node/api/resp/core/lua_message.h"
#include "node/log/log.h"
#include "node/os/loop.h"

struct lua_pool;

struct lua_job {
    /* The caller sets these four. The message is borrowed until the job ends. */
    const struct lua_message *message;
    uint64_t deadline_ns;
    bool heavy; /* skip the first process */
    /* Called once, never from within lua_pool_submit(). The answer is valid during the call. */
    void (*on_done)(struct lua_job *job, const struct lua_message *answer);

    struct list link;      /* while it waits to be sent */
    struct lua_job **slot; /* once it is sent: where its process remembers it; otherwise NULL */
};

/* Creates the pool and starts the first process. If that fails, the pool logs why, and tries again
 * every few seconds. */
struct lua_pool *lua_pool_open(struct loop *loop, struct log *log);

/* Kills the processes. No job may be left. Calls `cb` later, when the pool has been freed. */
void lua_pool_close(struct lua_pool *pool, void (*cb)(void *ctx), void *ctx);

void lua_pool_submit(struct lua_pool *pool, struct lua_job *job);

/* Ends a submitted job without calling it back. */
void lua_pool_cancel(struct lua_job *job);

/* Sends the waiting jobs. Call it at the end of every loop turn. */
void lua_pool_flush(struct lua_pool *pool);

/* Returns why no script can be run, or NULL if they can. */
const char *lua_pool_why_down(const struct lua_pool *pool);

#endif
