/* One connection of a Redis client without its socket: bytes in, requests to the dispatcher out,
 * their replies in, bytes out. Commands run one after the other, so replies are in their order.
 *
 * The owner feeds bytes, calls resp_session_run and does what that says. */
#ifndef NODE_API_RESP_SESSION_H_
#define NODE_API_RESP_SESSION_H_

#include "node/api/resp/commands.h"

#define RESP_COMMAND_NS (2500 * NS_PER_MS) /* clients give up after 3 to 5 s */

/* No command begins while this much of replies has not been taken. */
#define RESP_OUTPUT_LEN_FULL 65536u

/* Commands before the password. Clients send a few; with more, guessing would be cheap. */
#define RESP_UNAUTHENTICATED_COMMANDS_MAX 16u

enum resp_next {
    RESP_NEXT_READ,  /* feed it more bytes */
    RESP_NEXT_ASK,   /* submit task.request with deadline_ns, then call resp_session_answer */
    RESP_NEXT_WRITE, /* take its output first */
    RESP_NEXT_END,   /* write its output and close */
};

struct resp_session {
    struct resp_caller caller; /* the output is caller.writer.bytes */
    struct buf input;
    size_t input_at; /* the bytes before it are dealt with */
    uint64_t command_count;
    uint64_t deadline_ns; /* of the command that runs */
    bool asking;

    /* The cluster did not answer the last command. Commands that were waiting behind it share its
     * deadline, so each fails within RESP_COMMAND_NS of its arrival. After an answer the next
     * command gets the whole time, or a long pipeline would fail on a healthy cluster. */
    bool stalled;
    const char *fault; /* why it ends, unless by QUIT; static */
    struct resp_task task;
};

/* It must not move afterwards. */
void resp_session_init(struct resp_session *session, struct resp_shared *shared, uint64_t id);
void resp_session_deinit(struct resp_session *session);

/* Copies the bytes; at any time. The owner bounds resp_session_input_len. */
void resp_session_feed(struct resp_session *session, struct slice bytes);
size_t resp_session_input_len(const struct resp_session *session);

/* Runs commands as far as it can. Not between submitting a request and its answer. */
enum resp_next resp_session_run(struct resp_session *session, uint64_t now_ns);
void resp_session_answer(struct resp_session *session, const struct proto_reply *reply);

/* The output so far was taken. */
void resp_session_clear_output(struct resp_session *session);

#endif
