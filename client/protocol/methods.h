/* The table of methods: one row for each, which the codecs, the node's front ends and the C client
 * read. README.md here lists what else a new method needs. */
#ifndef CLIENT_PROTOCOL_METHODS_H_
#define CLIENT_PROTOCOL_METHODS_H_

#include "fsm/base/check.h"
#include "fsm/codec/access_role.h"
#include "fsm/codec/types.h"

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
    PROTO_METHOD_CLOSE_CHANNEL,
    PROTO_METHOD_SWAP, /* only the Redis port uses it, inside the node */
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
    PROTO_METHOD_ACCESS_CHANGE,
    PROTO_METHOD_ACCESS_TOKEN,
    PROTO_METHOD_ACCESS_SHOW,
    PROTO_METHOD_WHOAMI,
    PROTO_METHOD_SNAPSHOT,
    PROTO_METHOD_WATCH,
    PROTO_METHOD_ACQUIRE,
    PROTO_METHOD_WITHDRAW,
    PROTO_METHOD_DESCRIBE,
    PROTO_METHOD_QUEUES,
    PROTO_METHOD_NAMESPACES,
};
#define PROTO_METHOD_LAST PROTO_METHOD_NAMESPACES

/* The kind of client that sent a request, which decides the methods that it may call. The Unix
 * socket, the Redis port and the HTTP port each determine it in their own way. */
enum caller_kind {
    CALLER_ADMIN = 1 << 0, /* root or the node's own user, at the local API */
    /* The caller is root or the node's own user, but the node is ephemeral. The leader does not
     * trust such a node with administration. */
    CALLER_EPHEMERAL_ADMIN = 1 << 1,
    /* A user who may open the local API's socket, but is neither root nor the node's own user. */
    CALLER_LOCAL = 1 << 2,
    CALLER_REDIS = 1 << 3,      /* a client of the Redis port */
    CALLER_HTTP = 1 << 4,       /* a client of the HTTP port, on the dashboard's routes */
    CALLER_NETWORK = 1 << 5,    /* a client of the network port, which needs a token */
    CALLER_HTTP_TOKEN = 1 << 6, /* a client of the HTTP port's API, which needs a token */
};

/* Which part of a node answers a method. */
enum proto_handler {
    /* The node's request dispatcher handles the method, by proposing its operation to the Raft
     * log. */
    PROTO_HANDLER_WRITE = 1,
    /* The node's request dispatcher handles the method, by reading the lease table. */
    PROTO_HANDLER_READ,
    /* The node answers immediately from its own state. */
    PROTO_HANDLER_REPORT,
    /* The node starts a longer job, and answers when that job has ended. */
    PROTO_HANDLER_TASK,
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
    PROTO_PARAM_CHANNEL,
    PROTO_PARAM_CHANNEL_MS,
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
    PROTO_PARAM_TIMEOUT_MS,
    PROTO_PARAM_PERMITS,
    PROTO_PARAM_STAY,
    PROTO_PARAM_INDEX,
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
    PROTO_PARAM_TOKEN,
    PROTO_PARAM_ACTION,
    PROTO_PARAM_PRINCIPAL,
    PROTO_PARAM_VALUE,
    PROTO_PARAM_VERSION,
    PROTO_PARAM_CLIENT_HOST,
    PROTO_PARAM_CLIENT_PID,
    PROTO_PARAM_CLIENT_PID_NAMESPACE,
    PROTO_PARAM_CLIENT_PROGRAM,
    PROTO_PARAM_WAITER,
    PROTO_PARAM_WHY,
    PROTO_PARAM_WHY_TOKEN,
    PROTO_PARAM_NEW_ROOT,
    PROTO_PARAM_ONLY_NEW,
    /* This parameter and those after it describe one key. A request has them at its top level for a
     * single key, or in each element of its array `keys`. */
    PROTO_PARAM_KEY,
    PROTO_PARAM_IF_TOKEN,
    PROTO_PARAM_META,
    PROTO_PARAM_IDENTITY,
    PROTO_PARAM_COUNT,
};
#define PROTO_PARAM_BIT(param) (UINT64_C(1) << (param))
static_assert(PROTO_PARAM_COUNT <= 64, "a set of parameters has 64 bits");

/* What a method's reply contains, apart from the log position and the cluster clock. */
enum proto_shape {
    PROTO_SHAPE_NONE,
    PROTO_SHAPE_OUTCOMES, /* an outcome for each key */
    /* The reply to renew_all: the number of leases, the version of the owner's set of leases, and
     * the leases that the owner has lost. */
    PROTO_SHAPE_SET,
    PROTO_SHAPE_COUNT,
    /* The reply has each requested key's lease, or nil for a key that has none. */
    PROTO_SHAPE_OWNERS,
    /* The reply is one page of leases, sorted by key. */
    PROTO_SHAPE_PAGE,
    /* The reply is a small, bounded set of name-value pairs. */
    PROTO_SHAPE_FIELDS,
    /* The reply has name-value pairs, as many as fit in a message. */
    PROTO_SHAPE_REPORT,
    PROTO_SHAPE_MEMBERS,
    PROTO_SHAPE_INVITES,
    PROTO_SHAPE_NAMESPACES,
    PROTO_SHAPE_POLICY,
    /* The reply has one key's lease, and a page of the permits and tickets on that key. */
    PROTO_SHAPE_DESCRIPTION,
    PROTO_SHAPE_QUEUES, /* a table with a row for each key that has permits or tickets */
    /* The reply has name-value pairs and one chunk of a snapshot file. */
    PROTO_SHAPE_PART,
    /* The reply that ends a watch. Its flag `list_again` tells the client that changes were missed,
     * so it must list the leases. */
    PROTO_SHAPE_LIST_AGAIN,
};

struct proto_method_spec {
    const char *name;
    enum proto_handler handler;
    /* The operation that the method proposes to the Raft log; 0 unless its handler is
     * PROTO_HANDLER_WRITE. */
    enum op_kind op;
    uint32_t callers; /* bit mask of the enum caller_kind values that may call the method */
    /* Bit mask of the parameters that the decoder accepts for the method (see PROTO_PARAM_BIT). */
    uint64_t params;
    enum proto_shape shape;
    uint32_t outcomes;     /* bit k is set if a key's outcome may be enum outcome_kind k */
    enum access_role role; /* the role that the caller needs in the namespace of the request */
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

/* True for methods that, without an access rule, only the node's own user or root may call. */
static inline bool proto_method_admin(enum proto_method method)
{
    enum access_role role = proto_method_spec(method)->role;
    return role == ACCESS_ROLE_ADMIN || role == ACCESS_ROLE_MANAGE;
}

static inline enum op_kind proto_method_op(enum proto_method method)
{
    return proto_method_spec(method)->op;
}

static inline bool proto_method_reads(enum proto_method method)
{
    return proto_method_spec(method)->handler == PROTO_HANDLER_READ;
}

/* True for the reads that show permits and tickets. */
static inline bool proto_method_reads_queues(enum proto_method method)
{
    return method == PROTO_METHOD_DESCRIBE || method == PROTO_METHOD_QUEUES;
}

static inline bool proto_method_takes(enum proto_method method, enum proto_param param)
{
    return (proto_method_spec(method)->params & PROTO_PARAM_BIT(param)) != 0;
}

/* True if the method acts on exactly one namespace, which has a default. A watch may cover all. */
static inline bool proto_method_has_namespace(enum proto_method method)
{
    return proto_method_takes(method, PROTO_PARAM_NS) && method != PROTO_METHOD_WATCH &&
           method != PROTO_METHOD_ACCESS_CHANGE;
}

#endif
