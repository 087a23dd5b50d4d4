/* A call in which some keys are refused locally, such as keys that this process has reserved for a
 * teardown. Only the other keys are sent to the node, and the caller gets one reply for all. A
 * refused key gets the outcome that the node would give if this owner had a teardown marker on
 * it. */
#ifndef CLIENT_KEEPER_PARTIAL_CALL_H_
#define CLIENT_KEEPER_PARTIAL_CALL_H_

#include "client/tenure.h"

typedef enum tenure_error (*lease_call_fn)(struct tenure_client *client,
                                           const struct tenure_call *call,
                                           struct tenure_reply **out_reply,
                                           struct tenure_failure *out_failure);

struct partial_call {
    struct tenure_client *client;
    lease_call_fn ask;
    const struct tenure_call *call;
    const bool *reserved; /* one flag for each item; true if its key is refused locally */
    enum tenure_outcome_kind refusal; /* the outcome of the keys that are refused locally */
};

/* Calls `partial->ask` for the keys that are not reserved, and merges its reply with the local
 * refusals. Sends nothing if all keys are reserved. */
enum tenure_error partial_call_ask(const struct partial_call *partial,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure);

#endif
