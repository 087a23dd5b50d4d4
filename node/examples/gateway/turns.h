/* Serves turns. A turn is one use of a sandbox, which is started if it does not run.
 *
 * A user sends the line "NAME MILLISECONDS", and gets one of these answers:
 *
 *     turn TOKEN in sandbox INCARNATION: done
 *     turn TOKEN in sandbox INCARNATION: failed   the sandbox was lost; the log has the cause
 *     error: CAUSE                                the turn has not begun
 *
 * The first two end with ", unprotected" if the turn's lease has lapsed, because this gateway was
 * frozen or cut off. Another gateway was then free to stop the sandbox. */
#ifndef NODE_EXAMPLES_GATEWAY_TURNS_H_
#define NODE_EXAMPLES_GATEWAY_TURNS_H_

#include "error.h"
#include "leases.h"
#include "sandbox.h"

struct turns;

/* Listens at `socket_path`, and serves on threads of its own. Borrows `leases` and `sandboxes`.
 * Fails with NULL. */
struct turns *turns_create(struct leases *leases, struct sandboxes *sandboxes,
                           const char *socket_path, struct error *error);

/* Refuses new turns, waits for those that run, and frees `turns`. */
void turns_destroy(struct turns *turns);

#endif
