/* Who may ask what: the one check of every front end, before a request goes any further. Pure.
 * How a caller proves what it is belongs to its front end. */
#ifndef NODE_API_AUTHORIZE_H_
#define NODE_API_AUTHORIZE_H_

#include "client/protocol/protocol.h"

/* NULL if the caller may ask this; else why not, in static memory. */
const char *authorize(enum caller_kind caller, const struct proto_request *request);

#endif
