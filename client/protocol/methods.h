/* The table of methods: one row for each, which the codecs, the node's front ends and the C client
 * read. docs/design.md lists what else a new method needs. */
#ifndef CLIENT_PROTOCOL_METHODS_H_
#define CLIENT_PROTOCOL_METHODS_H_

#include "fsm/base/check.h"
#include "fsm/types.h"

/* The methods of the local API. Messages carry a method's name, so the numbers and their order mean
 * nothing. */
enum proto_method {
    PROTO_METHOD_HELLO = 1, /* returns the node's versions and identity; never required */
    PROTO_METHOD_TAKE,
    PROTO_METHOD_CLAIM,
    PROTO_METHOD_RENEW,
    PROTO_METHOD_HEARTBEAT,
    PROTO_METHOD_RELEASE,
    PROTO_METHOD_RENEW_ALL,
    PROTO_METHOD_RELEASE_ALL,
    PROTO_METHOD_PURGE,
    PROTO_METHOD_OWNER,
    PROTO_METHOD_LIST,
    PROTO_METHOD_COUNT,
    PROTO_METHOD_STATUS,
    PROTO_METHOD_MEMBERS,
    PROTO_METHOD_METRICS,
    PROTO_METHOD_CLUSTER_INIT,
    PROTO_METHOD_CLUSTER_TRANSFER,
    PROTO_METHOD_CLUSTER_REMOVE,
    PROTO_METHOD_CLUSTER_REPLACE,
    PROTO_METHOD_CLUSTER_LEAVE,
    PROTO_METHOD_CLUSTER_SETTINGS,
    PROTO_METHOD_CLUSTER_SET,
    PROTO_METHOD_CLUSTER_INVITE,
    PROTO_METHOD_CLUSTER_INVITES,
    PROTO_METHOD_CLUSTER_REVOKE,
    PROTO_METHOD_CLUSTER_ROTATE_KEYS,
    PROTO_METHOD_CLUSTER_ROTATE_AUTHORITY,
    PROTO_METHOD_SNAPSHOT,
    PROTO_METHOD_WATCH,
    PROTO_METHOD_NAMESPACES,
};
#define PROTO_METHOD_LAST PROTO_METHOD_NAMESPACES

/* The kind of client that sent a request. Each front end determines it in its own way. */
enum caller_kind {
    CALLER_ADMIN = 1 << 0, /* root or the node's own user, at the local API */
    /* Root or the node's own user at an ephemeral node, which the leader does not trust with
     * administration. */
    CALLER_EPHEMERAL_ADMIN = 1 << 1,
    CALLER_LOCAL = 1 << 2, /* any other user who may open the local API's socket */
    CALLER_REDIS = 1 << 3, /* a client of the Redis port */
    CALLER_HTTP = 1 << 4,  /* a client of the HTTP port */
};

/* Which part of a node answers a method. */
enum proto_handler {
    PROTO_HANDLER_WRITE = 1, /* the dispatcher, which proposes the method's operation */
    PROTO_HANDLER_READ,      /* the dispatcher, which reads the lease table */
    PROTO_HANDLER_REPORT,    /* the node itself, immediately, from its own state */
    PROTO_HANDLER_TASK,      /* the node itself, when a longer job has ended */
    PROTO_HANDLER_SNAPSHOT,
    PROTO_HANDLER_WATCH,
};

/* The parameters of requests; request.c has the type and the rule of each. The decoder searches
 * them in this order, so the frequent ones come first. */
enum proto_param {
    PROTO_PARAM_KEYS,
    PROTO_PARAM_DEADLINE_NS,
    PROTO_PARAM_NS,
    PROTO_PARAM_OWNER,
    PROTO_PARAM_TTL_MS,
    PROTO_PARAM_DESTROY,
    PROTO_PARAM_ADOPT,
    PROTO_PARAM_GRACE_MS,
    PROTO_PARAM_WAIT_MS,
    PROTO_PARAM_REESTABLISH,
    PROTO_PARAM_SET_VERSION,
    PROTO_PARAM_STALE,
    PROTO_PARAM_PREFIX,
    PROTO_PARAM_FROM,
    PROTO_PARAM_AFTER,
    PROTO_PARAM_STATE,
    PROTO_PARAM_LIMIT,
    PROTO_PARAM_HOST_DEADLINE_NS,
    PROTO_PARAM_TOKEN_FLOOR,
    PROTO_PARAM_VOTERS,
    PROTO_PARAM_CA_CERT,
    PROTO_PARAM_CA_KEY,
    PROTO_PARAM_NODE_ID,
    PROTO_PARAM_FORCE,
    PROTO_PARAM_DRY_RUN,
    PROTO_PARAM_SETTINGS,
    PROTO_PARAM_USES,
    PROTO_PARAM_EPHEMERAL,
    PROTO_PARAM_INVITE_ID,
    PROTO_PARAM_SNAPSHOT,
    PROTO_PARAM_OFFSET,
    PROTO_PARAM_VERSION,
    /* The rest describe one key. They stand beside `key`, or in an element of `keys`. */
    PROTO_PARAM_KEY,
    PROTO_PARAM_IF_TOKEN,
    PROTO_PARAM_META,
    PROTO_PARAM_IDENTITY,
    PROTO_PARAM_COUNT,
};
#define PROTO_PARAM_BIT(param) (UINT64_C(1) << (param))
_Static_assert(PROTO_PARAM_COUNT <= 64, "a set of parameters has 64 bits");

/* What a reply holds beside its position and clock. */
enum proto_shape {
    PROTO_SHAPE_NONE,
    PROTO_SHAPE_OUTCOMES, /* an outcome for each key */
    PROTO_SHAPE_SET,      /* renew_all's count, set version and list of lost leases */
    PROTO_SHAPE_COUNT,
    PROTO_SHAPE_OWNERS, /* a lease or nil for each key */
    PROTO_SHAPE_PAGE,   /* leases in the order of their keys */
    PROTO_SHAPE_FIELDS, /* named values, of a small bounded size */
    PROTO_SHAPE_REPORT, /* named values, as many as fit a message */
    PROTO_SHAPE_MEMBERS,
    PROTO_SHAPE_INVITES,
    PROTO_SHAPE_NAMESPACES,
    PROTO_SHAPE_PART,       /* named values and a part of a snapshot */
    PROTO_SHAPE_LIST_AGAIN, /* the `list_again` flag that ends a watch */
};

struct proto_method_spec {
    const char *name;
    enum proto_handler handler;
    enum op_kind op;  /* the operation to propose; 0 unless the handler is WRITE */
    uint32_t callers; /* bit mask of the enum caller_kind values that may call the method */
    uint64_t params;  /* PROTO_PARAM_BIT of each parameter that the decoder accepts */
    enum proto_shape shape;
    uint32_t outcomes; /* bit k is set if a key's outcome may be enum outcome_kind k */
};

/* The table of methods, indexed by enum proto_method. Row 0 is unused and all zero. */
extern const struct proto_method_spec proto_method_specs[PROTO_METHOD_LAST + 1];

static inline const struct proto_method_spec *proto_method_spec(enum proto_method method)
{
    CHECK((size_t)method <= PROTO_METHOD_LAST);
    return &proto_method_specs[method];
}

static inline const char *proto_method_name(enum proto_method method)
{
    return proto_method_spec(method)->name;
}

/* True for methods that only the node's own user or root may call. */
static inline bool proto_method_admin(enum proto_method method)
{
    return (proto_method_spec(method)->callers & CALLER_LOCAL) == 0;
}

static inline enum op_kind proto_method_op(enum proto_method method)
{
    return proto_method_spec(method)->op;
}

static inline bool proto_method_reads(enum proto_method method)
{
    return proto_method_spec(method)->handler == PROTO_HANDLER_READ;
}

static inline bool proto_method_takes(enum proto_method method, enum proto_param param)
{
    return (proto_method_spec(method)->params & PROTO_PARAM_BIT(param)) != 0;
}

/* True if the method acts on exactly one namespace, which has a default. A watch may cover all. */
static inline bool proto_method_has_namespace(enum proto_method method)
{
    return proto_method_takes(method, PROTO_PARAM_NS) && method != PROTO_METHOD_WATCH;
}

#endif
