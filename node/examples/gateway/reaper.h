/* The reaper sees to it that no sandbox runs forever. It stops this gateway's idle sandboxes, and
 * adopts those whose gateway has left or died. It also keeps this gateway registered. */
#ifndef NODE_EXAMPLES_GATEWAY_REAPER_H_
#define NODE_EXAMPLES_GATEWAY_REAPER_H_

#include <stdint.h>

#include "error.h"
#include "leases.h"
#include "sandbox.h"
#include "stopper.h"

struct reaper;

/* Starts the reaper's thread. A sandbox is idle `idle_ms` after its last turn or its adoption.
 * Borrows the first three arguments. Fails with NULL. */
struct reaper *reaper_create(struct leases *leases, struct sandboxes *sandboxes,
                             struct stopper *stopper, uint64_t idle_ms, struct error *error);

/* Waits for the stops that the reaper has begun, and frees it. */
void reaper_destroy(struct reaper *reaper);

#endif
