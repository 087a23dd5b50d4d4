/* /livez and /readyz, for load balancers and container platforms. They show no key or owner. */
#ifndef NODE_API_HTTP_PROBES_H_
#define NODE_API_HTTP_PROBES_H_

#include "node/api/http/http.h"
#include "node/api/service_node.h"

/* Registers /livez and /readyz. `node` must stay valid until the server is closed. */
void probes_add_routes(struct http *http, struct service_node *node);

#endif
