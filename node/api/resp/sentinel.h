/* The Redis port as a Redis Sentinel, so that clients find a working node without a load balancer.
 *
 * All nodes serve the same locks, so they need not agree on a master. A node that can serve locks
 * names itself, with no replicas and no other sentinels. A client whose node fails asks the next
 * address on its list.
 *
 * SENTINEL needs no password, because most clients send none to a sentinel and some cannot. It
 * tells nothing about locks. This module does no I/O. */
#ifndef NODE_API_RESP_SENTINEL_H_
#define NODE_API_RESP_SENTINEL_H_

#include "node/api/resp/core/wire.h"
#include "node/os/endpoint.h"

#define RESP_MASTER_NAME_LEN_MAX   128u
#define RESP_SUBSCRIPTIONS_LEN_MAX 2048u /* enough for all channels of a real sentinel */

struct resp_caller;

/* The address at which a node tells a client to connect to it. */
struct resp_master {
    char host[ENDPOINT_NAME_LEN_MAX + 1]; /* a name, or an IP address without brackets */
    uint16_t port;
};

/* What a client takes the other end of its connection for. StackExchange.Redis sends SENTINEL
 * MASTERS and INFO to every server, and insists on a `redis_mode` that matches what it expects. It
 * sends CLIENT ID and CONFIG first, except to sentinels. */
enum resp_use {
    RESP_USE_UNKNOWN,
    RESP_USE_SERVER,   /* the client has sent a command that no client sends to a sentinel */
    RESP_USE_SENTINEL, /* the client has asked for the list of masters */
};

/* The Sentinel state of one connection. */
struct resp_sentinel {
    enum resp_use use;
    bool has_asked; /* the client has asked for a master */
    uint32_t count; /* of its subscriptions */

    /* For each subscription: a byte that is 1 for a pattern, the length of the name, the name. */
    struct buf subscriptions;

    uint32_t name_len;
    uint8_t name[RESP_MASTER_NAME_LEN_MAX]; /* the master whose address the client last asked for */
};

/* The Sentinel state that all connections of a port share. */
struct resp_sentinel_shared {
    const char *names; /* the value of --redis-master-names; NULL or empty for the default */
    bool in_use;       /* a client has used this node as a sentinel */
    bool has_given_up; /* the node has not been ready for longer than a failover takes */

    /* Finds the address at which this client reaches the node. Returns false if there is none. */
    bool (*locate)(struct resp_caller *caller, struct resp_master *out_master);
};

/* Returns true if `names` is a valid value of --redis-master-names. */
bool resp_master_names_are_valid(const char *names);

/* The commands, with the conventions of connection.h. */
void resp_sentinel(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_subscribe(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_psubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_unsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_punsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count);

/* Returns true if the connection has a subscription in RESP2, which forbids most commands. */
bool resp_only_listens(const struct resp_caller *caller);

/* Writes a +switch-master message that names this node, for each subscription that covers it. Many
 * clients do not ask again when their master hangs, and would keep a lock that has expired. */
void resp_announce_master(struct resp_caller *caller);

#endif
