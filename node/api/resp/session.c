/* A task copies what it needs from its command, so the input buffer may move while the task runs.
 * The input and output buffers keep their memory between commands unless they have grown large. */
#include "node/api/resp/session.h"

#include "node/api/resp/eval.h"

#define RETAINED_CAP_MAX 4096u

static bool run_next_command(struct resp_session *session, uint64_t now_ns);
static void finish_command(struct resp_session *session, size_t reply_at);
static void count_error(struct resp_session *session, size_t reply_at);
static void empty_buffer(struct buf *buf);

void resp_session_init(struct resp_session *session, struct resp_shared *shared, uint64_t id)
{
    *session = (struct resp_session){
        .caller = {.shared = shared, .id = id, .authenticated = shared->password == nullptr}};
    resp_task_init(&session->task);
    session->caller.transaction = &session->task.transaction;
    buf_init(&session->caller.eval.command, RESP_COMMAND_LEN_MAX);
    buf_init(&session->caller.sentinel.subscriptions, RESP_SUBSCRIPTIONS_LEN_MAX);
    buf_init(&session->input, SIZE_MAX / 2);
    buf_init(&session->caller.writer.bytes, SIZE_MAX / 2);
}

void resp_session_deinit(struct resp_session *session)
{
    resp_task_deinit(&session->task);
    buf_deinit(&session->caller.eval.command);
    buf_deinit(&session->caller.sentinel.subscriptions);
    buf_deinit(&session->input);
    buf_deinit(&session->caller.writer.bytes);
}

void resp_session_feed(struct resp_session *session, struct slice bytes)
{
    if (session->input_at > 0) {
        buf_consume(&session->input, session->input_at);
        session->input_at = 0;
    }
    buf_append(&session->input, bytes.base, bytes.len);
}

size_t resp_session_input_len(const struct resp_session *session)
{
    return session->input.len - session->input_at;
}

enum resp_next resp_session_run(struct resp_session *session, uint64_t now_ns)
{
    while (!session->asking) {
        if (session->caller.quit || session->fault != nullptr) {
            return RESP_NEXT_END;
        }
        if (session->caller.writer.bytes.len >=
            (session->writes_little ? RETAINED_CAP_MAX : RESP_OUTPUT_LEN_FULL)) {
            return RESP_NEXT_WRITE;
        }
        if (resp_session_input_len(session) == 0 || !run_next_command(session, now_ns)) {
            session->stalled = false;
            return RESP_NEXT_READ;
        }
        if (session->caller.awaits_login) {
            session->caller.awaits_login = false;
            return RESP_NEXT_LOGIN;
        }
        if (resp_session_input_len(session) == 0) {
            empty_buffer(&session->input);
            session->input_at = 0;
        }
    }
    return session->task.wants_lua ? RESP_NEXT_LUA : RESP_NEXT_ASK;
}

void resp_session_answer(struct resp_session *session, const struct proto_reply *reply)
{
    CHECK(session->asking && !session->task.wants_lua);
    struct resp_caller *caller = &session->caller;
    size_t reply_at = caller->writer.bytes.len;
    enum status_class class = status_class(reply->status);
    session->stalled = class == STATUS_CLASS_NOT_DONE || class == STATUS_CLASS_MAYBE;
    session->asking =
        resp_task_step(&session->task, &caller->shared->table, reply, &caller->writer);
    finish_command(session, reply_at);
}

void resp_session_ran(struct resp_session *session, const struct lua_message *answer)
{
    struct resp_caller *caller = &session->caller;
    size_t reply_at = caller->writer.bytes.len;
    session->asking =
        resp_task_ran(&session->task, &caller->shared->table, answer, &caller->writer);
    finish_command(session, reply_at);
}

void resp_session_clear_output(struct resp_session *session)
{
    empty_buffer(&session->caller.writer.bytes);
}

/* Parses the next command in the input and starts it. Returns false if the command has not fully
 * arrived. */
static bool run_next_command(struct resp_session *session, uint64_t now_ns)
{
    struct resp_caller *caller = &session->caller;
    size_t reply_at = caller->writer.bytes.len;
    struct resp_command command;
    struct slice input =
        slice_from(session->input.base + session->input_at, resp_session_input_len(session));
    switch (resp_parse(input, &command)) {
    case RESP_VERDICT_MORE:
        return false;
    case RESP_VERDICT_HTTP:
        session->fault = "it speaks HTTP";
        return true;
    case RESP_VERDICT_MALFORMED:
        session->fault = command.why;
        resp_put_error(&caller->writer, "INVALID Protocol error: %s", command.why);
        count_error(session, reply_at);
        return true;
    case RESP_VERDICT_WHOLE:
        break;
    }
    session->input_at += command.len;
    if (command.count == 0) {
        return true;
    }
    session->command_count++;
    if (!session->stalled) {
        session->deadline_ns = now_ns + RESP_COMMAND_NS;
    }
    caller->shared->stats.commands++;
    resp_refusals_name(command.args[0], session->name);
    session->task.declined = session->task.relayed = false;
    struct resp_action action;
    session->asking =
        resp_command_run(caller, &command, &action) &&
        resp_task_begin(&session->task, &caller->shared->table, &action, &caller->writer);
    if (caller->awaits_login) {
        session->input_at -= command.len;
        session->command_count--;
        caller->shared->stats.commands--;
        return true;
    }
    finish_command(session, reply_at);
    if (!caller->authenticated && session->command_count >= RESP_UNAUTHENTICATED_COMMANDS_MAX) {
        session->fault = "too many commands without the password";
    }
    return true;
}

/* If the command has its reply, which begins at `reply_at`, counts that. A script that was declined
 * has its reply taken back if there is another way to execute it. */
static void finish_command(struct resp_session *session, size_t reply_at)
{
    struct resp_caller *caller = &session->caller;
    struct resp_shared *shared = caller->shared;
    struct buf *output = &caller->writer.bytes;
    if (!session->asking && session->task.declined && caller->eval.other_way != RESP_WAY_NONE) {
        struct resp_action action;
        output->len = reply_at;
        session->asking = resp_eval_other_way(caller, &action) &&
                          resp_task_begin(&session->task, &shared->table, &action, &caller->writer);
    }
    if (session->asking) {
        return;
    }
    count_error(session, reply_at);
    if (output->len > reply_at && output->base[reply_at] == '-' && !session->task.relayed &&
        resp_refusals_note(&shared->stats.refusals, session->name, caller->eval.digest,
                           slice_from(output->base + reply_at, output->len - reply_at)) &&
        shared->on_refusal != nullptr) {
        shared->on_refusal(caller);
    }
    if (!session->task.transaction.in_multi) {
        caller->eval.digest[0] = '\0';
    }
    caller->eval.other_way = RESP_WAY_NONE;
    empty_buffer(&caller->eval.command);
}

static void count_error(struct resp_session *session, size_t reply_at)
{
    const struct buf *output = &session->caller.writer.bytes;
    if (output->len > reply_at && output->base[reply_at] == '-' &&
        !resp_refusals_answers_probe(session->name,
                                     slice_from(output->base + reply_at, output->len - reply_at))) {
        session->caller.shared->stats.errors++;
    }
}

static void empty_buffer(struct buf *buf)
{
    if (buf->cap > RETAINED_CAP_MAX) {
        buf_deinit(buf);
    } else {
        buf_clear(buf);
    }
}
