/* The one path from a front end (local API, Redis port, HTTP) to the dispatcher. A request is
 * counted, authorized, completed, validated and submitted, in that order. */
#ifndef NODE_API_FRONT_END_H_
#define NODE_API_FRONT_END_H_

#include "node/api/access.h"

/* Details of why front_end_submit() refused a request, in addition to the status. */
struct front_end_refusal {
    const char *detail; /* why, or NULL; valid until the next request */

    /* The invalid field of the request and the rule that it breaks. `violation.field` is NULL
     * unless validation failed. */
    struct violation violation;
};

struct front_end {
    struct dispatch *dispatch;
    struct access *access;

    /* Optional. Called after authorization to fill in the parts of a request that the node
     * supplies, such as the current time. Any status other than OK refuses the request. */
    enum status (*complete)(struct dispatch_call *call, struct front_end_refusal *out_refusal);

    /* Optional. Called with each valid request. Returns true if the front end (the module that
     * received the request) answers it itself, and false to pass it to the dispatcher. The
     * dispatcher handles only methods marked PROTO_HANDLER_WRITE or PROTO_HANDLER_READ, so the
     * result must be true for all others. */
    bool (*intercept)(struct dispatch_call *call);

    struct histogram *durations; /* optional: times the calls in place of the meter's histograms */
};

/* Authorizes the call's request, lets front_end->complete fill in what the node supplies, validates
 * the request, and submits it to the dispatcher for execution. Returns OK if the dispatcher or
 * front_end->intercept has taken the call. Otherwise nothing was executed, and the status is
 * DENIED, INVALID, DEADLINE, or an error of front_end->complete or dispatch_submit(). The caller
 * must fill *call in again and zero *out_refusal first, and keep `caller` until the call is over.
 */
[[nodiscard]] enum status front_end_submit(const struct front_end *front_end,
                                           const struct caller *caller, struct dispatch_call *call,
                                           uint64_t now_ns, struct front_end_refusal *out_refusal);

#endif
