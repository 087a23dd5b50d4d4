/* What a request of the local API must keep to before anything is done about it. Pure. */
#ifndef NODE_API_VALIDATE_H_
#define NODE_API_VALIDATE_H_

#include "client/protocol/protocol.h"

/* OK, or INVALID with *out_violation filled in. What depends on the state or on the node is judged
 * by those. */
NODISCARD enum status request_validate(const struct proto_request *request,
                                       struct violation *out_violation);

#endif
