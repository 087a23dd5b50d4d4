/* Stops sandboxes, several at once, and never one that a protected turn uses on any gateway.
 *
 * The caller gets no result. A sandbox that is in use, or whose stop fails, goes on running, and
 * the caller finds it again in its next pass. The stopper logs each failure. */
#ifndef NODE_EXAMPLES_GATEWAY_STOPPER_H_
#define NODE_EXAMPLES_GATEWAY_STOPPER_H_

#include <stdint.h>

#include "error.h"
#include "leases.h"
#include "sandbox.h"

/* For stopper_submit(): stop the sandbox whoever owns it, and however recently it was used. */
#define STOPPER_ANY_TOKEN 0

struct stopper;

/* Borrows `leases` and `sandboxes`. Fails with NULL. */
struct stopper *stopper_create(struct leases *leases, struct sandboxes *sandboxes,
                               struct error *error);

/* Waits for the stops in progress, and frees the stopper. */
void stopper_destroy(struct stopper *stopper);

/* Begins to stop a sandbox, unless a turn has taken it since its owner had `token`. Copies `name`.
 * Waits while all of the stopper's threads are busy. */
void stopper_submit(struct stopper *stopper, const char *name, uint64_t token);

/* Waits until all submitted stops have ended. */
void stopper_wait(struct stopper *stopper);

#endif
