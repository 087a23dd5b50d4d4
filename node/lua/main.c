/* tenured-lua: the process in which a node runs the Lua scripts of Redis clients. The node starts
 * it with a socket as its standard input, and sends it jobs (node/api/resp/core/lua_message.h). It
 * has none of the node's secrets, and is confined before it reads the first job. */
#include <stdio.h>
#include <sys/resource.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "node/lua/budget.h"
#include "node/lua/job.h"
#include "node/lua/library.h"
#include "node/lua/sandbox.h"

#define READ_LEN   65536u
#define NICE_LARGE 10

/* A lock script takes some 50 instructions and 20 microseconds. */
static const struct budget small = {20000, 1 * NS_PER_MS, 1 * MIB};
static const struct budget large = {10000000, 250 * NS_PER_MS, 32 * MIB};

static void send_message(const struct lua_message *message, struct buf *output)
{
    buf_clear(output);
    lua_message_encode(message, output);
    for (size_t at = 0; at < output->len;) {
        ssize_t len = write(STDIN_FILENO, output->base + at, output->len - at);
        if (len <= 0) {
            _exit(0);
        }
        at += (size_t)len;
    }
}

/* Answers jobs until the node closes the socket. Each answer is sent at once, so that the node
 * knows which job was running if the process dies. */
static void serve(struct job *job, struct buf *output)
{
    struct buf input;
    buf_init(&input, LUA_MESSAGE_LEN_MAX + READ_LEN);
    for (size_t at = 0;;) {
        size_t len = 0;
        struct slice rest =
            at < input.len ? slice_from(input.base + at, input.len - at) : (struct slice){0};
        enum resp_verdict verdict = lua_message_decode(rest, &job->message, &len);
        if (verdict == RESP_VERDICT_WHOLE) {
            job_run(job);
            send_message(&job->message, output);
            at += len;
            continue;
        }
        if (at > 0) {
            buf_consume(&input, at);
            at = 0;
        }
        ssize_t read_len = verdict == RESP_VERDICT_MORE
                               ? read(STDIN_FILENO, buf_reserve(&input, READ_LEN), READ_LEN)
                               : 0;
        if (read_len <= 0) {
            return;
        }
        buf_commit(&input, (size_t)read_len);
    }
}

int main(int argc, char **argv)
{
    bool is_large = argc == 2 && strcmp(argv[1], LUA_BUDGET_LARGE) == 0;
    if (!is_large && (argc != 2 || strcmp(argv[1], LUA_BUDGET_SMALL) != 0)) {
        (void)fputs("tenured starts this program to run Lua scripts; see redis-reference.md.\n",
                    stderr);
        return 2;
    }
    struct job job = {0};
    struct buf output;
    buf_init(&output, LUA_MESSAGE_LEN_MAX);
    job_init(&job);
    budget_init(is_large ? &large : &small, library_open, &job);
    if (is_large) {
        (void)!nice(NICE_LARGE);
    }
    int error = sandbox_enter();
    if (error != 0) {
        char why[128];
        (void)snprintf(why, sizeof why, "it cannot confine itself: %s", strerror(error));
        send_message(&(struct lua_message){.kind = LUA_KIND_FAILED, .body = slice_text(why)},
                     &output);
    } else {
        send_message(&(struct lua_message){.kind = LUA_KIND_READY}, &output);
        serve(&job, &output);
    }
    _exit(error != 0 ? 1 : 0); /* exit handlers would make calls that are now forbidden */
}
