/* Takes from the Lua process everything that it does not need to compute. */
#ifndef NODE_LUA_SANDBOX_H_
#define NODE_LUA_SANDBOX_H_

/* From here on the process can only read and write its standard input, allocate a limited amount of
 * memory, use its timer, and exit. It is killed when the node ends. Returns 0 or an errno. */
int sandbox_enter(void);

#endif
