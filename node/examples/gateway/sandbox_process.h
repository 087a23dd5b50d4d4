/* The process that is the example's sandbox. It only records what gateways ask of it.
 *
 * A request is "begin TOKEN", "end TOKEN" or "stop TOKEN". The answer repeats the verb, or is
 * "refused", and has the process's incarnation in place of the token. */
#ifndef NODE_EXAMPLES_GATEWAY_SANDBOX_PROCESS_H_
#define NODE_EXAMPLES_GATEWAY_SANDBOX_PROCESS_H_

#include <stdint.h>

/* Serves requests until it accepts a stop, and returns the exit code. `token` is that of the turn
 * that has started the process. Standard input must be a listening socket. For each request,
 * standard output gets the line "INCARNATION VERB TOKEN". */
int sandbox_process_run(uint64_t token);

#endif
