/* What a script can call: Lua's own functions but for those on files and bytecode, the table
 * `redis`, and `cjson`. */
#ifndef NODE_LUA_LIBRARY_H_
#define NODE_LUA_LIBRARY_H_

#include <lua.h>

#include "fsm/base/slice.h"

/* Fills the globals of a new state. `job` is the struct job on which the functions will act. */
void library_open(lua_State *lua, void *job);

/* Compiles source text as luaL_loadbuffer() does, but rejects bytecode, which Lua does not check
 * and which can therefore corrupt its memory. */
int library_compile(lua_State *lua, struct slice code, const char *name);

#endif
