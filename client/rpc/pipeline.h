/* Many calls at once on one connection, so that their time does not add up. Each is an ordinary
 * request with its own deadline, and is retried as a single call is (retry.h). */
#ifndef CLIENT_RPC_PIPELINE_H_
#define CLIENT_RPC_PIPELINE_H_

#include "client/protocol/protocol.h"
#include "client/tenure.h"

/* A renewal or a release: a grant could not be handed back if its reply came late. `call` has a
 * valid deadline_ms, at most KEYS_MAX items and no cancel_fd. */
struct pipeline_call {
    enum proto_method method;
    struct tenure_call call;
};

/* Call `idx` has ended, and what it points to is not used any more. `reply` is borrowed, and NULL
 * where there is an error. */
typedef void (*pipeline_done_cb)(void *ctx, size_t idx, enum tenure_error error,
                                 const struct tenure_reply *reply);

/* Returns when every call has ended. `cb` is called once for each, in any order. */
void pipeline_run(struct tenure_client *client, const struct pipeline_call *calls, size_t count,
                  pipeline_done_cb cb, void *ctx);

#endif
