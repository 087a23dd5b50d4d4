/* The protocol state of one Redis connection, without its socket. It turns input bytes into
 * requests for the dispatcher, and their replies into output bytes. Commands run one at a time, so
 * replies are in the order of the commands.
 *
 * The caller feeds it bytes, calls resp_session_run(), and does what the result asks for. */
#ifndef NODE_API_RESP_SESSION_H_
#define NODE_API_RESP_SESSION_H_

#include "node/api/resp/commands.h"

/* The time that a Redis command may take. It is shorter than the 3 to 5 s after which Redis clients
 * give up. */
#define RESP_COMMAND_NS (2500 * NS_PER_MS)

/* No command starts while this many bytes of replies are waiting to be written. */
#define RESP_OUTPUT_LEN_FULL 65536u

/* A connection is closed if it is still unauthenticated after this many commands. Real clients send
 * only a few, and a higher limit would make guessing the password cheap. */
#define RESP_UNAUTHENTICATED_COMMANDS_MAX 16u

enum resp_next {
    RESP_NEXT_READ, /* the session needs more input: call resp_session_feed() */

    /* The caller must submit the session's task.request to the dispatcher, with the session's
     * deadline_ns, and pass the reply to resp_session_answer(). */
    RESP_NEXT_ASK,

    /* The caller must have the session's task.job run (lua_pool.h), with the same deadline, and
     * pass the answer to resp_session_ran(). */
    RESP_NEXT_LUA,

    RESP_NEXT_TURN,  /* set by the caller: the request waits for its key's turn (turns.h) */
    RESP_NEXT_LOGIN, /* a login has to wait: run again when its verdict is there */
    RESP_NEXT_WRITE, /* the output buffer is full: write it before running again */
    RESP_NEXT_END,   /* write the remaining output, then close the connection */
};

struct resp_session {
    struct resp_caller caller; /* connection state; the pending output is caller.writer.bytes */
    struct buf input;
    size_t input_at; /* offset in `input` of the first byte not yet consumed */
    uint64_t command_count;
    uint64_t deadline_ns; /* deadline of the running command */
    bool asking;
    char name[RESP_NAME_LEN]; /* of the running command, for the report of its refusal */

    /* True if the cluster did not answer the last command. Commands that were queued behind it then
     * share its deadline, so that each fails within RESP_COMMAND_NS of its arrival. After an answer
     * the next command gets the full time, or a long pipeline would fail on a healthy cluster. */
    bool stalled;

    /* A static string with the error that requires closing the connection; NULL if there is
     * none. */
    const char *fault;

    struct resp_task task;

    /* The owner sets this while memory is short. The output is then full at a few KiB. */
    bool writes_little;
};

/* Initializes a session, which must not be moved in memory afterwards. */
void resp_session_init(struct resp_session *session, struct resp_shared *shared, uint64_t id);
void resp_session_deinit(struct resp_session *session);

/* Appends a copy of `bytes` to the session's input; may be called at any time. The session does not
 * limit its input, so the caller must watch resp_session_input_len(). */
void resp_session_feed(struct resp_session *session, struct slice bytes);
size_t resp_session_input_len(const struct resp_session *session);

/* Runs buffered commands until the session needs something, and returns what the caller must do
 * next. Do not call it between submitting a request or a job and passing its answer. */
enum resp_next resp_session_run(struct resp_session *session, uint64_t now_ns);
void resp_session_answer(struct resp_session *session, const struct proto_reply *reply);
void resp_session_ran(struct resp_session *session, const struct lua_message *answer);

/* Empties the session's output buffer. Call it after writing the output. */
void resp_session_clear_output(struct resp_session *session);

#endif
