/* Redis's conversions between its replies and Lua's values. */
#ifndef NODE_LUA_VALUES_H_
#define NODE_LUA_VALUES_H_

#include <lua.h>

#include "node/api/resp/core/wire.h"

/* Pushes the value for a reply of string_key.h, given in RESP2. `resp3` says that the script has
 * called redis.setresp(3), here and below. */
void values_push(lua_State *lua, struct slice reply, bool resp3);

/* Pops a value, and writes it as a reply. Stops early if that overflows the writer. */
void values_put(lua_State *lua, bool resp3, struct resp_writer *writer);

/* Writes a status or an error, whose first byte is `type`. Line ends in `text` become spaces. */
void values_put_line(struct resp_writer *writer, char type, const char *text);

/* Pushes a table that has one field, a string. */
void values_push_field(lua_State *lua, const char *name, struct slice text);

/* Returns the string in a field of the table at `idx`, or NULL if there is no such string or table.
 * It is valid while the table keeps it. */
const char *values_text_field(lua_State *lua, int idx, const char *name);

#endif
