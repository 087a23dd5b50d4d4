/* A password never makes an administrator. That native callers grant nothing in the namespaces of
 * the Redis port depends on the replicated state, so the state machine decides it. */
#include "node/api/authorize.h"

#include "fsm/command.h"

static bool is_lock_request(const struct proto_request *request);

const char *authorize(enum caller caller, const struct proto_request *request)
{
    bool administers = proto_method_admin(request->method);
    if (administers && caller == CALLER_EPHEMERAL_ADMIN) {
        return request->method == PROTO_METHOD_CLUSTER_LEAVE
                   ? NULL
                   : "an ephemeral node takes no administrative requests: ask a voter";
    }
    if (administers && caller != CALLER_ADMIN) {
        return "only for root and the node's own user";
    }
    if (caller == CALLER_REDIS && !is_lock_request(request)) {
        return "the Redis port offers single locks in its own namespaces only";
    }
    if (caller == CALLER_HTTP && proto_method_op(request->method) != 0) {
        return "the HTTP port changes nothing";
    }
    return NULL;
}

static bool is_lock_request(const struct proto_request *request)
{
    enum proto_method method = request->method;
    bool keyed = method == PROTO_METHOD_TAKE || method == PROTO_METHOD_CLAIM ||
                 method == PROTO_METHOD_RENEW || method == PROTO_METHOD_RELEASE ||
                 method == PROTO_METHOD_OWNER;
    return request->op.redis && redis_namespace(request->op.ns) &&
           (keyed ? request->op.key_count == 1 : method == PROTO_METHOD_LIST);
}
