/* A password never grants administrator rights. One rule is not checked here: that native clients
 * cannot acquire leases in the namespaces of the Redis port. It depends on the replicated state, so
 * the state machine enforces it. */
#include "node/api/authorize.h"

#include "fsm/command.h"

static bool is_lock_request(const struct proto_request *request);

const char *authorize(enum caller_kind caller, const struct proto_request *request)
{
    if ((proto_method_spec(request->method)->callers & caller) != 0 &&
        (caller != CALLER_REDIS || is_lock_request(request))) {
        return NULL;
    }
    if (proto_method_admin(request->method)) {
        return caller == CALLER_EPHEMERAL_ADMIN
                   ? "an ephemeral node takes no administrative requests: ask a voter"
                   : "only for root and the node's own user";
    }
    return caller == CALLER_REDIS ? "the Redis port offers single locks in its own namespaces only"
                                  : "the HTTP port changes nothing";
}

static bool is_lock_request(const struct proto_request *request)
{
    return request->op.redis && redis_namespace(request->op.ns) &&
           (request->op.key_count == 1 || !proto_method_takes(request->method, PROTO_PARAM_KEY));
}
