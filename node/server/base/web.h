/* The HTTP port of a node (--http): the server, and the routes that it has. */
#ifndef NODE_SERVER_BASE_WEB_H_
#define NODE_SERVER_BASE_WEB_H_

#include "node/api/dashboard/history.h"
#include "node/api/http/http.h"
#include "node/api/service_node.h"
#include "node/cluster/cluster.h"

struct web;

/* Checks the HTTP address, the password file and the certificate as web_open() would, and writes
 * the reason for a failure to `out_why`. Returns OK if the HTTP port is off. */
[[nodiscard]] enum status web_check(const struct config *config, char out_why[HTTP_WHY_LEN]);

/* Where the routes get their answers. */
struct web_sources {
    struct service_node node;
    struct history_source history;
};

/* Opens the HTTP port and adds its routes. Call it only if --http is set, and after the dispatcher
 * has been created. On failure, writes the reason to `out_why`. */
[[nodiscard]] enum status web_open(struct cluster *cluster, const struct web_sources *sources,
                                   uint32_t descriptors_max, char out_why[HTTP_WHY_LEN],
                                   struct web **out_web);

/* Replaces the password with the one in a file's contents. Returns NULL, or why that is invalid. */
const char *web_set_password(struct web *web, struct slice file);

/* Closes the HTTP port. After this call no route uses the node or its dispatcher. Calls `cb` later,
 * once `web` has been freed. */
void web_close(struct web *web, void (*cb)(void *ctx), void *ctx);

/* Feed the dashboard's history, at the end of each turn of the loop and with each applied log
 * entry. `web` is NULL if the port is off, and `changes` after a snapshot. */
void web_turn(struct web *web, uint64_t now_ns);
void web_on_applied(struct web *web, const struct changes *changes);

/* Appends the HTTP port's fields to the node's status; the next function does so for its metrics.
 * `web` is NULL if the port is off. */
void web_add_status(const struct web *web, struct fields *out);
void web_add_metrics(const struct web *web, struct fields *out);
struct server_tls *web_tls(const struct web *web); /* NULL if `web` is */

#endif
