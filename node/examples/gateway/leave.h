/* What becomes of the sandboxes when a gateway shuts down.
 *
 * In a rollout other gateways go on serving, and adopt them. In a full stop nobody would, so the
 * last gateway stops them all. No operator has to say which of the two is happening. */
#ifndef NODE_EXAMPLES_GATEWAY_LEAVE_H_
#define NODE_EXAMPLES_GATEWAY_LEAVE_H_

#include <stdbool.h>

#include "error.h"
#include "leases.h"
#include "sandbox.h"
#include "stopper.h"

/* Unregisters this gateway, and stops all sandboxes if no other gateway serves. Call it after the
 * turns and the reaper have ended. Fails if its time runs out, so that sandboxes may be left. */
bool leave_fleet(struct leases *leases, struct sandboxes *sandboxes, struct stopper *stopper,
                 struct error *error);

#endif
