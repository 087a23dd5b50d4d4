/* One call, some of whose keys are reserved for a teardown in this very process: the node is asked
 * for the others, and the caller gets one reply for all. Reserved ones are refused as the node
 * would, once the marker of their teardown stands: held by ourselves. */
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
    const bool *reserved; /* one for each item */
    enum tenure_outcome_kind refusal;
};

/* As `ask`. Where all keys are reserved nobody is asked. */
enum tenure_error partial_call_ask(const struct partial_call *partial,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure);

#endif
