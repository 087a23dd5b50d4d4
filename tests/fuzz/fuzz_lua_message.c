/* Fuzz target: what a node reads from its Lua process (node/api/resp/core/lua_message.h). Whatever
 * that says, the client gets one reply for its script, and every request is valid and allowed. */
#include <stdlib.h>

#include "fsm/codec/command.h"
#include "node/api/authorize.h"
#include "node/api/resp/session.h"
#include "node/api/validate.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static bool on_peek(void *, struct slice ns, struct slice key, struct lease_view *out_lease)
{
    *out_lease = (struct lease_view){.key = key, .owner = ns, .token = 1, .expiry_ms = 1000};
    return key.len % 2 == 0;
}

static uint64_t unix_ms(void)
{
    return 1000000;
}

/* A read finds no key, and a swap succeeds. */
static void answer(struct resp_session *session)
{
    const struct proto_request *request = &session->task.request;
    struct violation violation;
    CHECK(authorize(CALLER_REDIS, request) == nullptr);
    CHECK(request_validate(request, &violation) == STATUS_OK);
    struct keyed_outcome outcome = {.outcome.kind = OUTCOME_KIND_GRANTED};
    struct lease_view lease = {0};
    resp_session_answer(
        session, &(struct proto_reply){
                     .outcomes = &outcome, .outcome_count = 1, .leases = &lease, .lease_count = 1});
}

static void play(struct resp_shared *shared, const char *command, struct slice rest)
{
    struct resp_session session;
    resp_session_init(&session, shared, 1);
    resp_session_feed(&session, slice_text(command));
    for (enum resp_next next;
         (next = resp_session_run(&session, 0)) == RESP_NEXT_ASK || next == RESP_NEXT_LUA;) {
        struct lua_message message = {.kind = LUA_KIND_EXHAUSTED};
        size_t len = 0;
        if (next == RESP_NEXT_ASK) {
            answer(&session);
            continue;
        }
        if (lua_message_decode(rest, &message, &len) == RESP_VERDICT_WHOLE) {
            CHECK(len <= rest.len);
            rest = slice_from(rest.base + len, rest.len - len);
        }
        resp_session_ran(&session, &message);
    }
    CHECK(resp_are_replies(buf_slice(&session.caller.writer.bytes), 1, false));
    resp_session_deinit(&session);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static const char *const commands[] = {"EVAL text 0\n", "EVAL text 1 odd\n",
                                           "EVAL text 1 even\n"};
    struct resp_shared *shared = calloc(1, sizeof *shared);
    CHECK(shared != nullptr);
    shared->runs_lua = true;
    shared->table.peek = on_peek;
    shared->table.unix_ms = unix_ms;
    rng_init(&shared->table.rng, 1);
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        play(shared, commands[i], slice_from(data, len));
    }
    script_cache_clear(&shared->cache);
    free(shared);
    return 0;
}
