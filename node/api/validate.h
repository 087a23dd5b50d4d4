/* Validates a client's request before it is executed. Pure. */
#ifndef NODE_API_VALIDATE_H_
#define NODE_API_VALIDATE_H_

#include "client/protocol/protocol.h"

/* Checks the request's fields against their static rules. Returns OK, or INVALID with
 * *out_violation filled in. Rules that depend on the lease table or on the node are checked later,
 * by the state machine or the node. */
[[nodiscard]] enum status request_validate(const struct proto_request *request,
                                           struct violation *out_violation);

#endif
