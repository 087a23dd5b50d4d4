/* A call in which some keys are refused locally, such as keys that this process has reserved for a
 * teardown. Only the other keys are sent to the node, and the caller gets one reply for all. A
 * refused key gets the outcome that the node would give if this owner had a teardown marker on
 * it. */
#ifndef CLIENT_KEEPER_PARTIAL_CALL_H_
#define CLIENT_KEEPER_PARTIAL_CALL_H_

#include "client/tenure.h"

typedef enum tenure_error (*permit_call_fn)(struct tenure_client *client,
                                            const struct tenure_permit_call *ask,
                                            struct tenure_reply **out_reply,
                                            struct tenure_failure *out_failure);

struct partial_call {
    struct tenure_client *client;
    permit_call_fn ask;
    /* The permits and callbacks to pass on, or NULL for none. Its `call` is not used. */
    const struct tenure_permit_call *options;
    const struct tenure_call *call;
    /* One flag for each key of the call; true if the library refuses the key without asking the
     * node. */
    const bool *reserved;
    /* The outcome given to the keys that the library refuses without asking the node. */
    enum tenure_outcome_kind refusal;
};

/* Sends the call to the node through `partial->ask`, without the keys that are flagged in
 * `partial->reserved`. Returns one reply for all keys, in which the flagged keys are refused. Sends
 * nothing if all keys are flagged. */
enum tenure_error partial_call_ask(const struct partial_call *partial,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure);

#endif
