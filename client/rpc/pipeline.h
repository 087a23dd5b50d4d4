/* Many calls at once on one connection, so that their time does not add up. Each is an ordinary
 * request with its own deadline, and is retried as a single call is (retry.h). */
#ifndef CLIENT_RPC_PIPELINE_H_
#define CLIENT_RPC_PIPELINE_H_

#include "client/protocol/protocol.h"
#include "client/tenure.h"

/* One of the calls that pipeline_run() sends together on one connection. It must be a renewal or a
 * release, because a grant whose reply came too late could not be given back. `call` must have a
 * valid deadline_ms, at most KEYS_MAX items and no cancel_fd. */
struct pipeline_call {
    enum proto_method method;
    struct tenure_call call;
    /* The permits of the one lease that the call re-establishes, at most TENURE_PERMITS_MAX. */
    struct tenure_permit *permits;
    size_t permit_count;

    /* No attempt begins after the call's deadline, but one that is under way gets this much more
     * time. Unless that is 0, `on_overdue` is called at the deadline and after each further
     * deadline_ms. It returns false to give the call up. */
    uint64_t overtime_ms;
    bool (*on_overdue)(void *ctx, size_t idx);
    void *ctx;
};

/* Called when the call at index `idx` has ended; the pipeline no longer uses that call's memory.
 * `reply` is valid only during the callback, and is NULL after an error. */
typedef void (*pipeline_done_cb)(void *ctx, size_t idx, enum tenure_error error,
                                 const struct tenure_reply *reply);

/* Sends all the calls and blocks until each has ended. Calls `cb` once for each, in any order. */
void pipeline_run(struct tenure_client *client, const struct pipeline_call *calls, size_t count,
                  pipeline_done_cb cb, void *ctx);

#endif
