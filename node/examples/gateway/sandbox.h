/* What the gateway needs from a kind of sandbox. To run containers or virtual machines, implement
 * this header in place of sandbox.c. It needs no knowledge of leases.
 *
 * All gateways must see the same sandboxes, and a sandbox must outlive the gateway that started it.
 * Many threads call these functions at once, also with the same name. Give each call a timeout,
 * since the gateway's shutdown waits for the calls in progress.
 *
 * A `token` is a fencing token: each turn on a sandbox gets a higher one than the turns before it.
 * An incarnation is a number that differs for each start of a sandbox, such as the first digits of
 * a container's id. It tells a turn whether its sandbox was replaced. */
#ifndef NODE_EXAMPLES_GATEWAY_SANDBOX_H_
#define NODE_EXAMPLES_GATEWAY_SANDBOX_H_

#include <stdbool.h>
#include <stdint.h>

#include "error.h"

#define SANDBOX_NAME_LEN_MAX 32

/* The place where sandboxes run, such as a container engine. */
struct sandboxes;

/* main() calls this first. The example's sandboxes are this same program under another name, and
 * in those it does not return. Yours can be empty. */
void sandbox_init(int argc, char **argv);

/* `location` is the program's argument SANDBOXES, and outlives the result. Fails with NULL. */
struct sandboxes *sandboxes_create(const char *location, struct error *error);

/* Frees `sandboxes`, and stops none of them. */
void sandboxes_destroy(struct sandboxes *sandboxes);

/* Starts the sandbox, which need not be ready when this returns. Also succeeds if it runs already,
 * or if another caller is starting it. A failure ends the turn. */
bool sandbox_start(struct sandboxes *sandboxes, const char *name, uint64_t token,
                   struct error *error);

/* Tells the sandbox that a turn begins. Fails if it does not run or is not ready; the gateway then
 * calls sandbox_start() and tries again. */
bool sandbox_begin_turn(struct sandboxes *sandboxes, const char *name, uint64_t token,
                        uint64_t *out_incarnation, struct error *error);

/* Tells the sandbox that the turn has ended. */
bool sandbox_end_turn(struct sandboxes *sandboxes, const char *name, uint64_t token,
                      uint64_t *out_incarnation, struct error *error);

/* Stops the sandbox. Succeeds only once it is gone, or if it did not run. No turn can begin
 * meanwhile, however long that takes.
 *
 * The exception is a gateway that freezes in this call until its leases have expired. Its stop may
 * then arrive during a later turn. To be safe from that, the sandbox must refuse a stop whose token
 * is lower than that of a turn that it has seen. */
bool sandbox_stop(struct sandboxes *sandboxes, const char *name, uint64_t token,
                  struct error *error);

/* `name` has at most SANDBOX_NAME_LEN_MAX bytes, and is valid during the call. */
typedef void sandbox_visit_cb(void *ctx, const char *name);

/* Calls `visit` on this thread for each sandbox that runs. Fails if it may have missed one. */
bool sandbox_each(struct sandboxes *sandboxes, sandbox_visit_cb *visit, void *ctx,
                  struct error *error);

#endif
