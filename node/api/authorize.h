/* Decides which kinds of caller may make which requests. Every front end applies this check before
 * it processes a request; authenticating the caller is the front end's job. Pure. */
#ifndef NODE_API_AUTHORIZE_H_
#define NODE_API_AUTHORIZE_H_

#include "client/protocol/protocol.h"

/* Returns NULL if this kind of caller may make the request, and otherwise a static string with the
 * reason. */
const char *authorize(enum caller_kind caller, const struct proto_request *request);

#endif
