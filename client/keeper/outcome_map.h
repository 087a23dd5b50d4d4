/* Converts a public outcome into the form that held_lease.h takes. The keeper and teardowns need
 * that, because they hold their leases through the public calls. */
#ifndef CLIENT_KEEPER_OUTCOME_MAP_H_
#define CLIENT_KEEPER_OUTCOME_MAP_H_

#include "client/lease/held_lease.h"
#include "client/tenure.h"

/* Converts the public outcome `given` to the internal structs that update a held lease. Both
 * results borrow from `given`, and the caller must still set the `owner` and `number` of
 * *out_answer. The request's send time is computed from the outcome's deadline; without one, the
 * start of the call, `called_ns`, is a safe lower bound. */
void outcome_map_of(const struct tenure_outcome *given, uint64_t called_ns, uint64_t ttl_ms,
                    struct outcome *out_outcome, struct held_lease_answer *out_answer);

#endif
