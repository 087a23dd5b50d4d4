/* Runs Lua within limits on instructions, processor time and memory.
 *
 * A run is ended by a jump out of the interpreter, not by a Lua error, so neither pcall nor a
 * coroutine can catch that. The next run does not mind, since it starts from the saved heap. A
 * process has one budget, because the timer's signal handler has to find it. */
#ifndef NODE_LUA_BUDGET_H_
#define NODE_LUA_BUDGET_H_

#include <lua.h>
#include <stddef.h>
#include <stdint.h>

struct budget {
    uint64_t instructions;
    uint64_t cpu_ns; /* this also ends a loop within one C function, such as string.find */
    size_t memory_len;
};

/* Creates the Lua state, and lets `prepare` fill it. Call it once. */
void budget_init(const struct budget *budget, void (*prepare)(lua_State *lua, void *ctx),
                 void *ctx);

/* Gives the budget anew, and calls `run`. Returns false if that was ended early, by the budget or
 * by budget_abort(). `run` must not call malloc or take a lock, except as stated below. */
bool budget_run(void (*run)(void *ctx), void *ctx);

/* Returns the Lua state, put back as `prepare` left it. */
lua_State *budget_fresh_state(void);

[[noreturn]] void budget_abort(void);

/* Must be set while code runs that a jump would leave broken. A run that ends during that time
 * ends the process. */
void budget_set_fragile(bool fragile);

#endif
