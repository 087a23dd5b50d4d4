/* What the gateways agree on through Tenure. There are four kinds of key:
 *
 *     owner/NAME     Its holder stops the sandbox NAME when that is idle. Each turn takes it, and
 *                    so gets a new fencing token. Its metadata is the time of the last use.
 *     turn/ID/N      One for each running turn, with a permit on sandbox/NAME.
 *     sandbox/NAME   A teardown marker while the sandbox is being stopped.
 *     gateway/ID     Held while that gateway serves. ID is its owner name, new at each start.
 *
 * One rule of the cluster keeps turns and stops apart: it grants no marker on a key that has
 * permits, and no permit on a key that has a marker.
 *
 * All these leases are renewed in the background, and expire soon after their gateway has died. So
 * a release that fails is only logged. Any thread may call these functions. */
#ifndef NODE_EXAMPLES_GATEWAY_LEASES_H_
#define NODE_EXAMPLES_GATEWAY_LEASES_H_

#include <stdbool.h>
#include <stdint.h>

#include "error.h"

struct leases;
struct tenure_node;
struct tenure_teardown;

/* The node must outlive the result. Fails with NULL. */
struct leases *leases_create(struct tenure_node *node, struct error *error);

/* Releases all that is still held, so that other gateways can adopt the sandboxes. */
void leases_destroy(struct leases *leases);

/* --- Turns. */

/* Protects a turn: no gateway can begin to stop the sandbox until leases_end_turn(). If a stop is
 * in progress, this waits for its end. `out_turn` gets the number for the next two functions. */
bool leases_begin_turn(struct leases *leases, const char *name, uint64_t *out_turn,
                       struct error *error);

/* Returns true if the turn has been protected without a gap since it began. */
bool leases_is_protected(struct leases *leases, uint64_t turn);

void leases_end_turn(struct leases *leases, uint64_t turn);

/* --- Owners. */

/* Makes this gateway the sandbox's owner, whoever was before, and restarts the idle time. */
bool leases_take_sandbox(struct leases *leases, const char *name, uint64_t *out_token,
                         struct error *error);

/* Makes this gateway the sandbox's owner if it has had none for a grace period, in which a gateway
 * that was cut off can come back. Otherwise this succeeds and changes nothing. */
bool leases_adopt_sandbox(struct leases *leases, const char *name, struct error *error);

void leases_release_sandbox(struct leases *leases, const char *name);

/* Reads the token of the sandbox's owner from the leader. It is 0 if there is no owner. */
bool leases_read_token(struct leases *leases, const char *name, uint64_t *out_token,
                       struct error *error);

/* `idle_ms` is the time since the sandbox was taken or adopted with `token`. */
typedef void leases_visit_cb(void *ctx, const char *name, uint64_t token, uint64_t idle_ms);

/* Calls `visit` for each sandbox that this gateway owns, in the order of their names. */
bool leases_each_owned(struct leases *leases, leases_visit_cb *visit, void *ctx,
                       struct error *error);

/* --- Stops. */

/* Asks for the sandbox's teardown marker. If a turn or another stop is in progress, this succeeds
 * and sets *out_teardown to NULL. */
bool leases_begin_stop(struct leases *leases, const char *name,
                       struct tenure_teardown **out_teardown, struct error *error);

/* Releases the marker, and frees `teardown`. */
void leases_end_stop(struct tenure_teardown *teardown);

/* --- Gateways. */

/* Shows the other gateways that this one serves. Does nothing while that lease is held. */
bool leases_register_gateway(struct leases *leases, struct error *error);

void leases_unregister_gateway(struct leases *leases);

/* Reads when the last lease of any gateway expires, on the cluster's clock; 0 if none is left. */
bool leases_read_gateway_expiry(struct leases *leases, uint64_t *out_expiry_ms,
                                struct error *error);

#endif
