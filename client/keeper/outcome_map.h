/* From an outcome as users get it to what held_lease.h wants to know of it: for threads of the
 * library that hold something by calls of the public interface. */
#ifndef CLIENT_KEEPER_OUTCOME_MAP_H_
#define CLIENT_KEEPER_OUTCOME_MAP_H_

#include "client/lease/held_lease.h"
#include "client/tenure.h"

/* *out_answer has all but who asked and under which number. The outcome's deadline tells when its
 * request was sent; where there is none the beginning of the call, `called_ns`, is early enough.
 * Both borrow from the outcome. */
void outcome_map_of(const struct tenure_outcome *given, uint64_t called_ns, uint64_t ttl_ms,
                    struct outcome *out_outcome, struct held_lease_answer *out_answer);

#endif
