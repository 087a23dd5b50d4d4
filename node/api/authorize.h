/* Who may ask what: the one check of every front end, before a request goes any further. Pure.
 * How a caller proves what it is belongs to its front end. */
#ifndef NODE_API_AUTHORIZE_H_
#define NODE_API_AUTHORIZE_H_

#include "client/protocol/protocol.h"

enum caller {
    CALLER_ADMIN,           /* root or the node's own user, at the local API */
    CALLER_EPHEMERAL_ADMIN, /* the same at an ephemeral node, which the leader does not obey */
    CALLER_LOCAL,           /* anybody else who may open its socket */
    CALLER_REDIS,           /* at the Redis port: single locks in its namespaces */
    CALLER_HTTP,            /* at the HTTP port: changes nothing */
};

/* NULL if the caller may ask this; else why not, in static memory. */
const char *authorize(enum caller caller, const struct proto_request *request);

#endif
