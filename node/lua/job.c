/* The errors are those of Redis 7.0, word for word. */
#include "node/lua/job.h"

#include <lauxlib.h>
#include <stdarg.h>
#include <stdio.h>

#include "node/api/resp/core/names.h"
#include "node/lua/budget.h"
#include "node/lua/library.h"
#include "node/lua/values.h"
#include "node/net/tls/digest.h"

/* A script with its command, as EVAL has them. */
struct script {
    struct job *job;
    const struct resp_command *command;
    struct slice text;
    struct slice code; /* the text without its #! line */
    uint64_t key_count;
};

static void run_commands(void *ctx);
static void run_script(struct job *job, const struct resp_command *command, struct slice text);
static bool read_key_count(struct script *script);
static bool read_shebang(struct script *script);
static struct slice next_word(struct slice *rest, char separator);
static bool refuse_word(struct job *job, const char *error, struct slice word);
static int call_script(lua_State *lua);
static void set_arguments(lua_State *lua, const struct script *script);
static int on_error(lua_State *lua);
[[noreturn]] static void end_job(struct job *job, enum lua_kind kind);

void job_init(struct job *job)
{
    buf_init(&job->replies.bytes, LUA_REPLIES_LEN_MAX);
    buf_init(&job->called.bytes, LUA_REPLIES_LEN_MAX);
    CHECK(buf_reserve(&job->replies.bytes, LUA_REPLIES_LEN_MAX) != nullptr &&
          buf_reserve(&job->called.bytes, LUA_REPLIES_LEN_MAX) != nullptr);
}

void job_run(struct job *job)
{
    struct lua_message *message = &job->message;
    buf_clear(&job->replies.bytes);
    job->replies.resp3 = message->resp3;
    memcpy(job->random, &message->seed, sizeof job->random);
    message->kind = LUA_KIND_EXHAUSTED;
    if (budget_run(run_commands, job)) {
        message->kind = LUA_KIND_DONE;
    }
    message->body = message->kind == LUA_KIND_DONE      ? buf_slice(&job->replies.bytes)
                    : message->kind == LUA_KIND_REFUSED ? slice_text(job->why)
                                                        : (struct slice){0};
}

void job_use_key(struct job *job, struct slice key)
{
    struct slice name = resp_key_name(key, job->other_name);
    if (slice_equal(name, job->message.name)) {
        job->message.bound = true;
    } else if (job->message.bound) {
        job_refuse(job, "a script may use only one key, also together with its transaction");
    } else {
        job->message.name = name;
        end_job(job, LUA_KIND_OTHER_KEY);
    }
}

void job_refuse(struct job *job, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(job->why, sizeof job->why, format, args);
    va_end(args);
    end_job(job, LUA_KIND_REFUSED);
}

static void run_commands(void *ctx)
{
    struct job *job = ctx;
    struct slice loaded = {0};
    for (struct slice rest = job->message.body; rest.len > 0;) {
        struct resp_command command;
        CHECK(resp_parse(rest, &command) == RESP_VERDICT_WHOLE && command.count > 0);
        rest = slice_from(rest.base + command.len, rest.len - command.len);
        struct slice name = command.args[0];
        const struct string_command *spec = string_command_find(name);
        if (spec != nullptr) {
            string_command_run(spec, &command, &job->message.key, &job->replies);
        } else if (resp_is(name, "load")) {
            loaded = command.args[1];
        } else {
            bool has_text = resp_is(name, "eval") || resp_is(name, "eval_ro");
            job->read_only = !resp_is(name, has_text ? "eval" : "evalsha");
            run_script(job, &command, has_text ? command.args[1] : loaded);
            loaded = (struct slice){0};
        }
    }
    if (buf_overflown(&job->replies.bytes)) {
        job_refuse(job, "the reply of a script may have at most 128 KiB");
    }
}

static void run_script(struct job *job, const struct resp_command *command, struct slice text)
{
    struct script script = {.job = job, .command = command, .text = text, .code = text};
    job->resp3 = false;
    if (text.base == nullptr) {
        resp_put_error(&job->replies, RESP_ERROR_NO_SCRIPT);
    } else if (read_key_count(&script) && read_shebang(&script) &&
               lua_cpcall(budget_fresh_state(), call_script, &script) != 0) {
        job_refuse(job, "the result of the script cannot be made a reply");
    }
}

/* Returns false after writing an error, as the next function does. */
static bool read_key_count(struct script *script)
{
    int64_t count = 0;
    const char *error = nullptr;
    if (!string_parse_integer(script->command->args[2], &count)) {
        error = "ERR value is not an integer or out of range";
    } else if (count < 0) {
        error = "ERR Number of keys can't be negative";
    } else if (count > script->command->count - 3) {
        error = "ERR Number of keys can't be greater than number of args";
    }
    script->key_count = (uint64_t)count;
    return error == nullptr || refuse_word(script->job, error, slice_text(""));
}

/* Reads a first line such as `#!lua flags=no-writes`. The other flags concern states that a node is
 * never in. */
static bool read_shebang(struct script *script)
{
    struct job *job = script->job;
    if (!slice_starts_with(script->text, slice_text("#!"))) {
        return true;
    }
    const uint8_t *end = memchr(script->text.base, '\n', script->text.len);
    if (end == nullptr) {
        return refuse_word(job, "ERR Invalid script shebang", slice_text(""));
    }
    struct slice line = slice_from(script->text.base, (size_t)(end - script->text.base));
    script->code = slice_from(end, script->text.len - line.len);
    line.len -= end[-1] == '\r' ? 1 : 0;
    struct slice engine = next_word(&line, ' ');
    if (!slice_equal(engine, slice_text("#!lua"))) {
        return refuse_word(job, "ERR Unexpected engine in script shebang: ", engine);
    }
    bool writes = true;
    while (line.len > 0) {
        struct slice flags = next_word(&line, ' ');
        if (flags.len > 0 && !slice_starts_with(flags, slice_text("flags="))) {
            return refuse_word(job, "ERR Unknown lua shebang option: ", flags);
        }
        for ((void)next_word(&flags, '='); flags.len > 0;) {
            struct slice flag = next_word(&flags, ',');
            if (resp_is(flag, "no-writes")) {
                writes = false;
            } else if (!resp_is(flag, "allow-oom") && !resp_is(flag, "allow-stale") &&
                       !resp_is(flag, "no-cluster") && !resp_is(flag, "allow-cross-slot-keys")) {
                return refuse_word(job, "ERR Unexpected flag in script shebang: ", flag);
            }
        }
    }
    if (writes && job->read_only) {
        return refuse_word(job, "ERR Can not execute a script with write flag using *_ro command.",
                           slice_text(""));
    }
    job->read_only = !writes;
    return true;
}

/* Removes and returns what precedes the first separator in *rest, and removes that too. */
static struct slice next_word(struct slice *rest, char separator)
{
    const uint8_t *end = memchr(rest->base, separator, rest->len);
    struct slice word =
        slice_from(rest->base, end != nullptr ? (size_t)(end - rest->base) : rest->len);
    size_t len = word.len + (end != nullptr ? 1 : 0);
    *rest = slice_from(rest->base + len, rest->len - len);
    return word;
}

static bool refuse_word(struct job *job, const char *error, struct slice word)
{
    resp_put_error(&job->replies, "%s%.*s", error, (int)word.len, (const char *)word.base);
    return false;
}

/* Compiles and runs the script, and writes its reply. What it wrote before an error stays. */
static int call_script(lua_State *lua)
{
    const struct script *script = lua_touserdata(lua, 1);
    struct job *job = script->job;
    set_arguments(lua, script);
    lua_pushcfunction(lua, on_error);
    if (library_compile(lua, script->code, "@user_script") != 0) {
        values_put_line(&job->replies, '-',
                        lua_pushfstring(lua, "ERR Error compiling script (new function): %s",
                                        lua_tostring(lua, -1)));
    } else if (lua_pcall(lua, 0, 1, -2) == 0) {
        values_put(lua, job->resp3, &job->replies);
    } else {
        char digest[DIGEST_SHA1_HEX_LEN + 1] = "";
        digest_sha1_hex(script->text, digest);
        const char *error = values_text_field(lua, -1, "err");
        const char *place = values_text_field(lua, -1, "place");
        error = error != nullptr ? error : "ERR unknown error";
        values_put_line(&job->replies, '-',
                        place == nullptr
                            ? error
                            : lua_pushfstring(lua, "%s script: %s, on %s.", error, digest, place));
    }
    return 0;
}

static void set_arguments(lua_State *lua, const struct script *script)
{
    const struct resp_command *command = script->command;
    struct slice arg = command->args[2];
    const uint64_t counts[] = {script->key_count, command->count - 3 - script->key_count};
    for (size_t i = 0; i < 2; i++) {
        lua_pushstring(lua, i == 0 ? "KEYS" : "ARGV");
        lua_createtable(lua, (int)counts[i], 0);
        for (int position = 1; position <= (int)counts[i]; position++) {
            arg = resp_arg_after(arg);
            lua_pushlstring(lua, (const char *)arg.base, arg.len);
            lua_rawseti(lua, -2, position);
        }
        lua_rawset(lua, LUA_GLOBALSINDEX);
    }
}

/* Turns what a script has raised into a table with `err`, and adds the line as `place`. */
static int on_error(lua_State *lua)
{
    if (!lua_istable(lua, 1)) {
        lua_newtable(lua);
        lua_getglobal(lua, "tostring");
        lua_pushvalue(lua, 1);
        lua_call(lua, 1, 1);
        (void)lua_pushfstring(lua, "ERR %s", lua_tostring(lua, -1));
        lua_setfield(lua, -3, "err");
        lua_pop(lua, 1);
    }
    lua_Debug frame;
    bool found = lua_getstack(lua, 1, &frame) != 0 && lua_getinfo(lua, "Sl", &frame) != 0;
    if (found && strcmp(frame.what, "C") == 0) {
        found = lua_getstack(lua, 2, &frame) != 0 && lua_getinfo(lua, "Sl", &frame) != 0;
    }
    if (found) {
        (void)lua_pushfstring(lua, "%s:%d", frame.source, frame.currentline);
        lua_setfield(lua, -2, "place");
    }
    return 1;
}

static void end_job(struct job *job, enum lua_kind kind)
{
    job->message.kind = kind;
    budget_abort();
}
