/* Nested tables are written without recursion, so one that contains itself fills the reply. */
#include "node/lua/values.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

/* The values that have yet to be written, in a Lua table. The next one is last. */
struct backlog {
    int idx; /* of the table on Lua's stack */
    int count;
};

static void push_scalar(lua_State *lua, struct slice *rest, bool resp3);
static struct slice take_line(struct slice *rest);
static void put_scalar(lua_State *lua, bool resp3, struct resp_writer *writer);
static bool put_special(lua_State *lua, struct resp_writer *writer);
static bool put_verbatim(lua_State *lua, struct resp_writer *writer);
static void put_aggregate(lua_State *lua, struct backlog *backlog, struct resp_writer *writer);
static void put_number_text(struct resp_writer *writer, char type, const char *text);
static bool push_if(lua_State *lua, int idx, const char *name, int type);
static void put_text(struct resp_writer *writer, const char *text);

void values_push(lua_State *lua, struct slice reply, bool resp3)
{
    if (reply.base[0] != '*') {
        push_scalar(lua, &reply, resp3);
        return;
    }
    (void)take_line(&reply);
    lua_newtable(lua);
    for (int position = 1; reply.len > 0; position++) {
        push_scalar(lua, &reply, resp3);
        lua_rawseti(lua, -2, position);
    }
}

void values_put(lua_State *lua, bool resp3, struct resp_writer *writer)
{
    lua_newtable(lua);
    lua_insert(lua, -2);
    struct backlog backlog = {.idx = lua_gettop(lua) - 1, .count = 1};
    lua_rawseti(lua, backlog.idx, 1);
    while (backlog.count > 0 && !buf_overflown(&writer->bytes)) {
        lua_rawgeti(lua, backlog.idx, backlog.count--);
        if (!lua_istable(lua, -1)) {
            put_scalar(lua, resp3, writer);
        } else if (!put_special(lua, writer)) {
            put_aggregate(lua, &backlog, writer);
        }
        lua_settop(lua, backlog.idx);
    }
    lua_pop(lua, 1);
}

void values_put_line(struct resp_writer *writer, char type, const char *text)
{
    buf_append_u8(&writer->bytes, (uint8_t)type);
    for (; *text != '\0'; text++) {
        buf_append_u8(&writer->bytes, *text == '\r' || *text == '\n' ? ' ' : (uint8_t)*text);
    }
    put_text(writer, "\r\n");
}

void values_push_field(lua_State *lua, const char *name, struct slice text)
{
    lua_createtable(lua, 0, 1);
    lua_pushlstring(lua, (const char *)text.base, text.len);
    lua_setfield(lua, -2, name);
}

const char *values_text_field(lua_State *lua, int idx, const char *name)
{
    if (!lua_istable(lua, idx) || !push_if(lua, idx, name, LUA_TSTRING)) {
        return nullptr;
    }
    const char *text = lua_tostring(lua, -1);
    lua_pop(lua, 1);
    return text;
}

/* Pushes the first reply in *rest, which is no array, and removes it. */
static void push_scalar(lua_State *lua, struct slice *rest, bool resp3)
{
    uint8_t type = rest->base[0];
    struct slice line = take_line(rest);
    if (type == '+' || type == '-') {
        values_push_field(lua, type == '+' ? "ok" : "err", line);
        return;
    }
    long long number = strtoll((const char *)line.base, nullptr, 10);
    if (type == ':') {
        lua_pushnumber(lua, (lua_Number)number);
    } else if (number >= 0) {
        size_t len = (size_t)number;
        lua_pushlstring(lua, (const char *)rest->base, len);
        *rest = slice_from(rest->base + len + 2, rest->len - len - 2);
    } else if (resp3) {
        lua_pushnil(lua);
    } else {
        lua_pushboolean(lua, 0);
    }
}

/* Removes the first line of *rest, and returns it without its type and its end. */
static struct slice take_line(struct slice *rest)
{
    const uint8_t *end = memchr(rest->base, '\r', rest->len);
    CHECK(end != nullptr);
    struct slice line = slice_from(rest->base + 1, (size_t)(end - rest->base) - 1);
    *rest = slice_from(end + 2, rest->len - line.len - 3);
    return line;
}

static void put_scalar(lua_State *lua, bool resp3, struct resp_writer *writer)
{
    int type = lua_type(lua, -1);
    bool truth = lua_toboolean(lua, -1) != 0;
    if (type == LUA_TSTRING) {
        size_t len = 0;
        const char *bytes = lua_tolstring(lua, -1, &len);
        resp_put_bulk(writer, slice_from(bytes, len));
    } else if (type == LUA_TNUMBER) {
        /* A number out of range becomes what Redis's cast makes of it on x86-64. */
        lua_Number number = lua_tonumber(lua, -1);
        resp_put_integer(writer, fabs(number) < 0x1p63 ? (int64_t)number : INT64_MIN);
    } else if (type == LUA_TBOOLEAN && resp3 && writer->resp3) {
        put_text(writer, truth ? "#t\r\n" : "#f\r\n");
    } else if (type == LUA_TBOOLEAN && (resp3 || truth)) {
        resp_put_integer(writer, truth ? 1 : 0);
    } else {
        resp_put_nil(writer);
    }
}

/* Writes the table on top of the stack if it stands for one value, such as {ok = "OK"}. */
static bool put_special(lua_State *lua, struct resp_writer *writer)
{
    if (push_if(lua, -1, "err", LUA_TSTRING)) {
        values_put_line(writer, '-', lua_tostring(lua, -1));
    } else if (push_if(lua, -1, "ok", LUA_TSTRING)) {
        values_put_line(writer, '+', lua_tostring(lua, -1));
    } else if (push_if(lua, -1, "double", LUA_TNUMBER)) {
        char text[32];
        (void)snprintf(text, sizeof text, "%.17g", lua_tonumber(lua, -1));
        put_number_text(writer, ',', text);
    } else if (push_if(lua, -1, "big_number", LUA_TSTRING)) {
        put_number_text(writer, '(', lua_tostring(lua, -1));
    } else {
        return put_verbatim(lua, writer);
    }
    return true;
}

static bool put_verbatim(lua_State *lua, struct resp_writer *writer)
{
    int top = lua_gettop(lua);
    if (!push_if(lua, top, "verbatim_string", LUA_TTABLE) ||
        !push_if(lua, top + 1, "format", LUA_TSTRING) ||
        !push_if(lua, top + 1, "string", LUA_TSTRING)) {
        lua_settop(lua, top);
        return false;
    }
    size_t len = 0;
    const char *bytes = lua_tolstring(lua, -1, &len);
    char head[32];
    if (writer->resp3) {
        (void)snprintf(head, sizeof head, "=%zu\r\n%-3.3s:", len + 4, lua_tostring(lua, -2));
    } else {
        (void)snprintf(head, sizeof head, "$%zu\r\n", len);
    }
    put_text(writer, head);
    buf_append(&writer->bytes, bytes, len);
    put_text(writer, "\r\n");
    return true;
}

/* Writes the head of the map, set or array on top of the stack, and adds its items to the backlog.
 * An array ends before its first nil. */
static void put_aggregate(lua_State *lua, struct backlog *backlog, struct resp_writer *writer)
{
    int first = backlog->count + 1;
    bool is_map = push_if(lua, -1, "map", LUA_TTABLE);
    bool is_set = !is_map && push_if(lua, -1, "set", LUA_TTABLE);
    int table = lua_gettop(lua);
    if (is_map || is_set) {
        for (lua_pushnil(lua); lua_next(lua, table) != 0; lua_settop(lua, table + 1)) {
            lua_pushvalue(lua, table + 1);
            lua_rawseti(lua, backlog->idx, ++backlog->count);
            if (is_map) {
                lua_rawseti(lua, backlog->idx, ++backlog->count);
            }
        }
    } else {
        for (lua_rawgeti(lua, table, 1); !lua_isnil(lua, -1);
             lua_rawgeti(lua, table, backlog->count - first + 2)) {
            lua_rawseti(lua, backlog->idx, ++backlog->count);
        }
    }
    uint32_t count = (uint32_t)(backlog->count - first + 1);
    if (is_map) {
        resp_put_map(writer, count / 2);
    } else if (is_set && writer->resp3) {
        values_put_line(writer, '~', lua_pushfstring(lua, "%d", (int)count));
    } else {
        resp_put_array(writer, count);
    }
    for (int last = backlog->count; first < last; first++, last--) {
        lua_rawgeti(lua, backlog->idx, first);
        lua_rawgeti(lua, backlog->idx, last);
        lua_rawseti(lua, backlog->idx, first);
        lua_rawseti(lua, backlog->idx, last);
    }
}

/* Writes a number of a type that only RESP3 has. In RESP2 it is a bulk string. */
static void put_number_text(struct resp_writer *writer, char type, const char *text)
{
    if (writer->resp3) {
        values_put_line(writer, type, text);
    } else {
        resp_put_bulk(writer, slice_text(text));
    }
}

/* Pushes a field of the table at `idx` if it has this type. No metamethod runs. */
static bool push_if(lua_State *lua, int idx, const char *name, int type)
{
    lua_pushstring(lua, name);
    lua_rawget(lua, idx < 0 ? idx - 1 : idx);
    if (lua_type(lua, -1) != type) {
        lua_pop(lua, 1);
        return false;
    }
    return true;
}

static void put_text(struct resp_writer *writer, const char *text)
{
    buf_append(&writer->bytes, text, strlen(text));
}
