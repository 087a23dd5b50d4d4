/* The messages between a node and its Lua process, tenured-lua (node/lua). Pure.
 *
 * The process first sends READY or FAILED. It then answers each JOB with one message, in order. A
 * script may have taken the process over, so the node checks everything that it reads. */
#ifndef NODE_API_RESP_CORE_LUA_MESSAGE_H_
#define NODE_API_RESP_CORE_LUA_MESSAGE_H_

#include "node/api/resp/core/string_key.h"

/* The limit on the replies of one job, and on a whole message. A job has at most a script's text
 * and one command, each of RESP_COMMAND_LEN_MAX. */
#define LUA_REPLIES_LEN_MAX ((size_t)2 * RESP_COMMAND_LEN_MAX)
#define LUA_MESSAGE_LEN_MAX (LUA_REPLIES_LEN_MAX + 4096u)

/* The process's argument, which selects its budget. See lua_pool.h. */
#define LUA_BUDGET_SMALL "small"
#define LUA_BUDGET_LARGE "large"

enum lua_kind {
    /* Run the commands in `body`, in RESP, on `key`. The command `load TEXT` has no reply, and
     * gives the text of the EVALSHA that follows it. */
    LUA_KIND_JOB,

    LUA_KIND_READY,
    LUA_KIND_FAILED,    /* the process cannot run scripts; `body` says why */
    LUA_KIND_DONE,      /* `body` has the replies, and `key` is what has become of the key */
    LUA_KIND_OTHER_KEY, /* the script wants the key `name` in place of the job's */
    LUA_KIND_REFUSED,   /* the script needs something that is not offered; `body` says what */
    LUA_KIND_EXHAUSTED, /* the script has exceeded the budget of the process */
    LUA_KIND_LATE,      /* no answer came in time; only the node itself reports this */
};

struct lua_message {
    enum lua_kind kind;
    bool resp3;

    /* In a job: the commands may use no key but `name`. Otherwise that is only the node's guess. In
     * an answer: the same holds, or a command has used the key. */
    bool bound;

    uint8_t database; /* in a job: the connection's database */

    uint64_t seed;     /* for math.random */
    struct slice name; /* of the key's lease; empty if there is no key */
    struct string_key key;
    struct slice body;
};

void lua_message_encode(const struct lua_message *message, struct buf *out);

/* Decodes the first message in `bytes`. With RESP_VERDICT_WHOLE, *out_len is its length, and the
 * slices of *out_message point into `bytes`. A message of another release is malformed. */
enum resp_verdict lua_message_decode(struct slice bytes, struct lua_message *out_message,
                                     size_t *out_len);

#endif
