/* One search for a node: resolves names, connects, shakes hands and logs in.
 *
 * It tries the addresses in turn, and begins with the next one when an attempt has failed or is
 * slow, as in Happy Eyeballs (RFC 8305). So a dead node costs no time, and a frozen one half a
 * second. The first node that has a leader wins. If none has, the first that answered does.
 *
 * One or two addresses may be load balancers, which hand each connection to another node. So the
 * search dials them again while their nodes are silent or have no leader. It keeps those
 * connections open: a balancer that counts connections prefers the node that all clients have left.
 *
 * A search that reaches its caller's deadline can be continued by the next caller. Otherwise calls
 * with short deadlines would never get through a handshake over a slow network. */
#ifndef CLIENT_RPC_REMOTE_DIAL_H_
#define CLIENT_RPC_REMOTE_DIAL_H_

#include "client/net/client_login.h"
#include "client/net/lookup.h"
#include "client/rpc/remote/remote_conn.h"

#define DIAL_WHY_LEN 256u

/* One address of one of the URL's nodes. It is all zero if there is none, or for a unix socket. */
struct dial_target {
    unsigned node; /* an index of url.nodes */
    union lookup_address address;
};

struct dial_plan {
    const struct url *url;      /* borrowed; its nodes are tried in order */
    struct client_login *login; /* the search takes a reference of its own */

    /* The address that the client has used last. It is tried first, without a lookup, or last if
     * `avoids_last`. */
    struct dial_target last;
    bool avoids_last;

    bool is_wide;     /* it may dial an address again many times, and not just a few */
    bool is_failover; /* a node has failed lately, so a silent address is not just busy */

    /* Before this time it dials no address twice. A node that restarts is silent at first, then has
     * no leader, and then has a handshake to make with each of its clients. */
    uint64_t calm_ns;

    bool needs_leader;                       /* a node without a leader will not do */
    char cluster_id[REMOTE_CONN_ID_LEN + 1]; /* the cluster to expect; empty: any */
};

struct dial;

struct dial *dial_create(const struct dial_plan *plan);
void dial_destroy(struct dial *dial);

struct dial_result {
    struct remote_conn *conn; /* logged in; the caller takes it over */
    struct dial_target target;
    uint64_t files_hash; /* of the login that was used */
};

/* Continues the search. Returns DEADLINE if `deadline_ns` has passed or one of `interrupt_fds` (0:
 * none) is readable; it may then be called again. Any other status is final: OK with *out_result;
 * DENIED for a wrong token, or if no node's certificate is trusted; INCOMPATIBLE if every node is
 * of another cluster or answers INCOMPATIBLE; OVERLOADED; or NOT_CONNECTED. */
[[nodiscard]] enum status dial_run(struct dial *dial, uint64_t deadline_ns,
                                   const int interrupt_fds[2], struct dial_result *out_result);

/* Returns how many connections the search has begun to open so far. A name that has no address
 * counts as one. */
unsigned dial_count(const struct dial *dial);

/* Returns true if the search has dialled an address again more often than a narrow one may. */
bool dial_was_wide(const struct dial *dial);

/* Returns when a connection of the search last ended after a long silence, or 0. A balancer closes
 * a silent connection when it gives up on a dead node, and the search then goes on as a
 * failover. */
uint64_t dial_dead_node_ns(const struct dial *dial);

/* Says what became of each node so far, such as "a:7422: Connection refused; b:7422: ...". */
void dial_explain(const struct dial *dial, char out_why[DIAL_WHY_LEN]);

#endif
