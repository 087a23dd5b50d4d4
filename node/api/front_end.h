/* The one path from a front end (local API, Redis port, HTTP) to the dispatcher. A request is
 * authorized, completed, validated and submitted, in that order. */
#ifndef NODE_API_FRONT_END_H_
#define NODE_API_FRONT_END_H_

#include "node/dispatch/dispatch.h"

/* Why a request was refused, beyond its status. */
struct front_end_refusal {
    const char *detail;         /* static; NULL: none */
    struct violation violation; /* `field` is NULL unless the request broke a rule */
};

struct front_end {
    struct dispatch *dispatch;

    /* Optional. Adds what the node contributes to an authorized request, such as the time. */
    enum status (*complete)(struct dispatch_call *call, struct front_end_refusal *out_refusal);

    /* Optional. Sees each valid request, and returns true if the front end answers it itself. It
     * must do so for every method whose handler is neither WRITE nor READ. */
    bool (*intercept)(struct dispatch_call *call);
};

/* OK: the dispatcher has the call, or `intercept` has taken it. Otherwise nothing was done: DENIED,
 * INVALID, DEADLINE, or a status of `complete` or dispatch_submit(). *out_refusal starts zeroed. */
NODISCARD enum status front_end_submit(const struct front_end *front_end, enum caller_kind caller,
                                       struct dispatch_call *call, uint64_t now_ns,
                                       struct front_end_refusal *out_refusal);

#endif
