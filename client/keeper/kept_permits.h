/* The keeper's copy of a lease's permits, from which it re-establishes the lease.
 *
 * The copy has no limits. What the lease stands for, such as a sandbox, exists whether or not the
 * cluster remembers it, so it must be counted again even if others have used its room since. */
#ifndef CLIENT_KEEPER_KEPT_PERMITS_H_
#define CLIENT_KEEPER_KEPT_PERMITS_H_

#include "client/tenure.h"
#include "fsm/base/buf.h"

/* Returns the permits as bytes, in a buffer that the caller owns. For none, its base is NULL. */
struct buf kept_permits_encode(const struct tenure_permit *permits, size_t count);

/* Returns the permits that kept_permits_encode() stored in `bytes`, and their number in *out_count.
 * The array and its keys are one allocation, which the caller frees. */
struct tenure_permit *kept_permits_decode(struct slice bytes, size_t *out_count);

#endif
