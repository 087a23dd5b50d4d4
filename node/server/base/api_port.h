/* Opens the network port (--api) from the node's options, and reports its status and metrics. Its
 * connections belong to the same API as those of the unix socket (node/api/native/api.h). */
#ifndef NODE_SERVER_BASE_API_PORT_H_
#define NODE_SERVER_BASE_API_PORT_H_

#include "node/api/fields.h"
#include "node/api/native/api.h"
#include "node/cluster/cluster.h"
#include "node/net/tls/server_tls.h"

#define API_PORT_WHY_LEN (SERVER_TLS_WHY_LEN + 64u)

struct api_port;

/* Makes the checks of api_port_open(), and keeps nothing open. Returns OK if the port is off. */
[[nodiscard]] enum status api_port_check(const struct config *config,
                                         char out_why[API_PORT_WHY_LEN]);

/* Makes `api` listen on the network. Call it only if --api is set. `descriptors` is the number of
 * file descriptors that its connections may use. On failure, writes the reason to `out_why`. */
[[nodiscard]] enum status api_port_open(struct cluster *cluster, struct api *api,
                                        uint32_t descriptors, char out_why[API_PORT_WHY_LEN],
                                        struct api_port **out_port);

/* Frees the port, which may be NULL. The API must have closed. */
void api_port_destroy(struct api_port *port);

/* Appends the port's fields to the node's status; the next function does so for its metrics. `port`
 * is NULL if it is off. */
void api_port_add_status(const struct api_port *port, struct fields *out);
void api_port_add_metrics(const struct api_port *port, struct fields *out);
struct server_tls *api_port_tls(const struct api_port *port); /* NULL if `port` is */

#endif
