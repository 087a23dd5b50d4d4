/* A mistake that Redis reports is raised here with its words. What Redis offers and Tenure does not
 * ends the whole job, since a script that caught such an error would take a path that it never
 * takes on Redis. */
#include "node/lua/library.h"

#include <lauxlib.h>
#include <lua-cjson.h>
#include <lualib.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "node/api/resp/core/refusals.h"
#include "node/lua/budget.h"
#include "node/lua/job.h"
#include "node/lua/values.h"
#include "node/net/tls/digest.h"

#define ERROR_ARITY "ERR Wrong number of args calling Redis command from script"

static struct job *job_of(lua_State *lua)
{
    return lua_touserdata(lua, lua_upvalueindex(1));
}

static struct slice string_at(lua_State *lua, int idx)
{
    size_t len = 0;
    const char *bytes = lua_tolstring(lua, idx, &len);
    return slice_from(bytes, len);
}

static int push_error(lua_State *lua, const char *error)
{
    values_push_field(lua, "err", slice_text(error));
    return 1;
}

static int raise_error(lua_State *lua, const char *error)
{
    (void)push_error(lua, error);
    return lua_error(lua);
}

/* Reads the arguments of redis.call. Returns false if one is neither a string nor a number. */
static bool read_command(lua_State *lua, struct resp_command *command)
{
    command->count = (uint32_t)lua_gettop(lua);
    for (int idx = 1; idx <= (int)command->count; idx++) {
        if (lua_type(lua, idx) == LUA_TNUMBER) {
            char text[32]; /* Lua's own conversion keeps only 14 digits */
            (void)snprintf(text, sizeof text, "%.17g", lua_tonumber(lua, idx));
            lua_pushstring(lua, text);
            lua_replace(lua, idx);
        } else if (lua_type(lua, idx) != LUA_TSTRING) {
            return false;
        }
        if (idx <= (int)RESP_ARGS_MAX) {
            command->args[idx - 1] = string_at(lua, idx);
        }
    }
    return true;
}

/* Some lock clients begin each script with SELECT. The job's key is in one database, and the job
 * cannot reach another. */
static int select_database(lua_State *lua, const struct resp_command *command)
{
    struct job *job = job_of(lua);
    if (command->count != 2) {
        return push_error(lua, ERROR_ARITY);
    }
    char own[4];
    (void)snprintf(own, sizeof own, "%u", (unsigned)job->message.database);
    if (!slice_equal(command->args[1], slice_text(own))) {
        job_refuse(job, "a script may select only the database of its connection");
    }
    values_push_field(lua, "ok", slice_text("OK"));
    return 1;
}

/* DeerFlow keeps its count of E2B sandboxes in a hash. Its users see only a timeout, so this error,
 * which DeerFlow logs, must name the cure. */
static void refuse_command(struct job *job, const struct resp_command *command)
{
    if (command->count > 1 && slice_ends_with(command->args[1], slice_text(":e2b-capacity"))) {
        job_refuse(job, "DeerFlow's E2B provider does not work at the Redis port: use Tenure's "
                        "plugin in its place, as deerflow.md describes");
    }
    char name[RESP_NAME_LEN];
    resp_refusals_name(command->args[0], name);
    job_refuse(job, "'%s' is not offered to scripts, only commands on one string key", name);
}

static int redis_pcall(lua_State *lua)
{
    struct job *job = job_of(lua);
    struct resp_command command = {0};
    if (!read_command(lua, &command)) {
        return push_error(lua, "ERR Lua redis lib command arguments must be strings or integers");
    }
    if (command.count == 0) {
        return push_error(lua, "ERR Please specify at least one argument for this redis lib call");
    }
    if (resp_is(command.args[0], "select")) {
        return select_database(lua, &command);
    }
    bool publishes = resp_is(command.args[0], "publish");
    const struct string_command *spec = string_command_find(command.args[0]);
    if (spec == nullptr && !publishes) {
        refuse_command(job, &command);
    }
    struct slice key = {0};
    enum string_keys keys = !publishes           ? string_command_key(spec, &command, &key)
                            : command.count == 3 ? STRING_KEYS_NONE
                                                 : STRING_KEYS_ARITY;
    if (keys == STRING_KEYS_ARITY) {
        return push_error(lua, ERROR_ARITY);
    }
    if (job->read_only && (publishes || string_command_writes(spec))) {
        return push_error(lua, "ERR Write commands are not allowed from read-only scripts.");
    }
    if (keys == STRING_KEYS_SEVERAL) {
        job_refuse(job, "a command may name only one key, in at most 15 arguments");
    }
    if (keys == STRING_KEYS_ONE) {
        job_use_key(job, key);
    }
    buf_clear(&job->called.bytes);
    if (publishes) {
        resp_put_integer(&job->called, 0); /* nobody can have subscribed */
    } else {
        string_command_run(spec, &command, &job->message.key, &job->called);
    }
    if (buf_overflown(&job->called.bytes)) {
        job_refuse(job, "the reply to a command in a script may have at most 128 KiB");
    }
    values_push(lua, buf_slice(&job->called.bytes), job->resp3);
    return 1;
}

static int redis_call(lua_State *lua)
{
    (void)redis_pcall(lua);
    return values_text_field(lua, -1, "err") != nullptr ? lua_error(lua) : 1;
}

static int redis_status_reply(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING) {
        return push_error(lua, "ERR wrong number or type of arguments");
    }
    values_push_field(lua, "ok", string_at(lua, 1));
    return 1;
}

/* The first word of the text is the error's code. A single word gets the code ERR. */
static int redis_error_reply(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING) {
        return push_error(lua, "ERR wrong number or type of arguments");
    }
    const char *text = lua_tostring(lua, 1);
    text += text[0] == '-' ? 1 : 0;
    struct slice error =
        slice_text(lua_pushfstring(lua, "%s%s", strchr(text, ' ') != nullptr ? "" : "ERR ", text));
    while (error.base[error.len - 1] == '\r' || error.base[error.len - 1] == '\n') {
        error.len--;
    }
    values_push_field(lua, "err", error);
    return 1;
}

static int redis_sha1hex(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "ERR wrong number of arguments");
    }
    char digest[DIGEST_SHA1_HEX_LEN];
    digest_sha1_hex(string_at(lua, 1), digest);
    lua_pushlstring(lua, digest, sizeof digest);
    return 1;
}

/* Drops the message, which may contain a lock's value. */
static int redis_log(lua_State *lua)
{
    if (lua_gettop(lua) < 2) {
        return raise_error(lua, "ERR redis.log() requires two arguments or more.");
    }
    if (lua_isnumber(lua, 1) == 0) {
        return raise_error(lua, "ERR First argument must be a number (log level).");
    }
    lua_Number level = lua_tonumber(lua, 1);
    return level > -1 && level < 4 ? 0 : raise_error(lua, "ERR Invalid debug level.");
}

static int redis_setresp(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "ERR redis.setresp() requires one argument.");
    }
    lua_Integer version = lua_tointeger(lua, 1);
    if (version != 2 && version != 3) {
        return raise_error(lua, "ERR RESP version must be 2 or 3.");
    }
    job_of(lua)->resp3 = version == 3;
    return 0;
}

static int redis_replicate_commands(lua_State *lua)
{
    lua_pushboolean(lua, 1);
    return 1;
}

/* Only checks its argument, since every write is replicated. */
static int redis_set_repl(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "ERR redis.set_repl() requires one argument.");
    }
    lua_Integer flags = lua_tointeger(lua, 1);
    if (flags < 0 || flags > 3) {
        return raise_error(lua, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, "
                                "REPL_ALL or REPL_NONE.");
    }
    return 0;
}

/* Lua's own generator takes a lock of the C library, and keeps its state between scripts. */
static int math_random(lua_State *lua)
{
    int count = lua_gettop(lua);
    lua_Number share = (lua_Number)(nrand48(job_of(lua)->random) % INT32_MAX) / INT32_MAX;
    if (count > 2) {
        return luaL_error(lua, "wrong number of arguments");
    }
    if (count > 0) {
        lua_Number low = count == 2 ? luaL_checkint(lua, 1) : 1;
        lua_Number high = luaL_checkint(lua, count);
        luaL_argcheck(lua, low <= high, count, "interval is empty");
        share = floor(share * (high - low + 1)) + low;
    }
    lua_pushnumber(lua, share);
    return 1;
}

/* Seeds as srand48() does, and Redis with it. */
static int math_randomseed(lua_State *lua)
{
    uint32_t seed = (uint32_t)luaL_checkint(lua, 1);
    unsigned short *state = job_of(lua)->random;
    state[0] = 0x330e;
    state[1] = (unsigned short)seed;
    state[2] = (unsigned short)(seed >> 16);
    return 0;
}

/* Redis's pcall returns the text of an error that redis.call has raised, not its table. */
static int base_pcall(lua_State *lua)
{
    luaL_checkany(lua, 1);
    bool fine = lua_pcall(lua, lua_gettop(lua) - 1, LUA_MULTRET, 0) == 0;
    luaL_checkstack(lua, 2, "too many results");
    const char *error = fine ? nullptr : values_text_field(lua, -1, "err");
    if (error != nullptr) {
        lua_pushstring(lua, error);
        lua_replace(lua, -2);
    }
    lua_pushboolean(lua, fine);
    lua_insert(lua, 1);
    return lua_gettop(lua);
}

static int base_loadstring(lua_State *lua)
{
    const char *name = luaL_optstring(lua, 2, luaL_checkstring(lua, 1));
    if (library_compile(lua, string_at(lua, 1), name) == 0) {
        return 1;
    }
    lua_pushnil(lua);
    lua_insert(lua, -2);
    return 2;
}

/* Ends the job if the second argument names something that only Redis has. */
static int on_missing_field(lua_State *lua)
{
    static const char *const missing[] = {"bit",           "struct",     "cmsgpack", "load",
                                          "acl_check_cmd", "breakpoint", "debug"};
    const char *name = lua_tostring(lua, 2);
    for (size_t i = 0; name != nullptr && i < sizeof missing / sizeof missing[0]; i++) {
        if (strcmp(name, missing[i]) == 0) {
            job_refuse(job_of(lua), "'%s' is not offered to scripts", name);
        }
    }
    return 0;
}

static int on_missing_global(lua_State *lua)
{
    (void)on_missing_field(lua);
    return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'",
                      lua_tostring(lua, 2));
}

static int on_missing_cjson(lua_State *lua)
{
    job_refuse(job_of(lua), "of cjson, only encode, decode and null are offered to scripts");
}

static int on_new_field(lua_State *lua)
{
    return luaL_error(lua, "Attempt to modify a readonly table");
}

/* Calls the function of cjson that is its upvalue. That uses malloc, and runs no Lua code. */
static int call_cjson(lua_State *lua)
{
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    budget_set_fragile(true);
    int failed = lua_pcall(lua, lua_gettop(lua) - 1, 1, 0);
    budget_set_fragile(false);
    return failed != 0 ? luaL_error(lua, "%s", lua_tostring(lua, -1)) : 1;
}

/* Adds functions to the table on top of the stack. */
static void add_functions(lua_State *lua, void *job, const luaL_Reg *functions)
{
    for (; functions->name != nullptr; functions++) {
        lua_pushlightuserdata(lua, job);
        lua_pushcclosure(lua, functions->func, 1);
        lua_setfield(lua, -2, functions->name);
    }
}

/* Makes it an error to add a field to the table on top of the stack. */
static void close_table(lua_State *lua, void *job, lua_CFunction on_missing)
{
    lua_newtable(lua);
    add_functions(lua, job,
                  (const luaL_Reg[]){{"__index", on_missing}, {"__newindex", on_new_field}, {0}});
    (void)lua_setmetatable(lua, -2);
}

static void open_redis(lua_State *lua, void *job)
{
    static const luaL_Reg functions[] = {
        {"call", redis_call},
        {"pcall", redis_pcall},
        {"status_reply", redis_status_reply},
        {"error_reply", redis_error_reply},
        {"sha1hex", redis_sha1hex},
        {"log", redis_log},
        {"setresp", redis_setresp},
        {"replicate_commands", redis_replicate_commands},
        {"set_repl", redis_set_repl},
        {0},
    };
    static const struct {
        const char *name;
        int value;
    } numbers[] = {
        {"LOG_DEBUG", 0},    {"LOG_VERBOSE", 1},
        {"LOG_NOTICE", 2},   {"LOG_WARNING", 3},
        {"REPL_NONE", 0},    {"REPL_AOF", 1},
        {"REPL_REPLICA", 2}, {"REPL_SLAVE", 2},
        {"REPL_ALL", 3},     {"REDIS_VERSION_NUM", RESP_REDIS_VERSION_NUM},
    };
    lua_newtable(lua);
    add_functions(lua, job, functions);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        lua_pushinteger(lua, numbers[i].value);
        lua_setfield(lua, -2, numbers[i].name);
    }
    lua_pushstring(lua, RESP_REDIS_VERSION);
    lua_setfield(lua, -2, "REDIS_VERSION");
    close_table(lua, job, on_missing_field);
    lua_setglobal(lua, "redis");
}

/* Offers encode, decode and null. cjson must keep no buffer between calls, since that would lie
 * outside the heap that is put back for each script. */
static void open_cjson(lua_State *lua, void *job)
{
    lua_newtable(lua);
    lua_pushcfunction(lua, luaopen_cjson);
    lua_call(lua, 0, 1);
    lua_getfield(lua, -1, "encode_keep_buffer");
    lua_pushboolean(lua, 0);
    lua_call(lua, 1, 0);
    for (int i = 0; i < 2; i++) {
        lua_getfield(lua, -1, i == 0 ? "encode" : "decode");
        lua_pushcclosure(lua, call_cjson, 1);
        lua_setfield(lua, -3, i == 0 ? "encode" : "decode");
    }
    lua_getfield(lua, -1, "null");
    lua_setfield(lua, -3, "null");
    lua_pop(lua, 1);
    close_table(lua, job, on_missing_cjson);
    lua_setglobal(lua, "cjson");
}

void library_open(lua_State *lua, void *job)
{
    static const lua_CFunction openers[] = {luaopen_base, luaopen_table, luaopen_string,
                                            luaopen_math};
    static const char *const removed[] = {"dofile", "loadfile", "load", "print", "newproxy"};
    for (size_t i = 0; i < sizeof openers / sizeof openers[0]; i++) {
        lua_pushcfunction(lua, openers[i]);
        lua_call(lua, 0, 0);
    }
    for (size_t i = 0; i < sizeof removed / sizeof removed[0]; i++) {
        lua_pushnil(lua);
        lua_setglobal(lua, removed[i]);
    }
    open_redis(lua, job);
    open_cjson(lua, job);
    lua_getglobal(lua, "math");
    add_functions(
        lua, job,
        (const luaL_Reg[]){{"random", math_random}, {"randomseed", math_randomseed}, {0}});
    lua_pushvalue(lua, LUA_GLOBALSINDEX);
    add_functions(lua, job,
                  (const luaL_Reg[]){{"pcall", base_pcall}, {"loadstring", base_loadstring}, {0}});
    close_table(lua, job, on_missing_global);
}

int library_compile(lua_State *lua, struct slice code, const char *name)
{
    if (code.len > 0 && code.base[0] == LUA_SIGNATURE[0]) {
        lua_pushstring(lua, "bytecode is not accepted");
        return LUA_ERRSYNTAX;
    }
    return luaL_loadbuffer(lua, (const char *)code.base, code.len, name);
}
