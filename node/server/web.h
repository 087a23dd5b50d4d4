/* The HTTP port of a node (--http): the server, and the routes that it has. */
#ifndef NODE_SERVER_WEB_H_
#define NODE_SERVER_WEB_H_

#include "node/api/http/http.h"
#include "node/api/service.h"
#include "node/cluster/base/context.h"

struct web;

/* What web_open would say of the port and the password file. OK if the port is off. */
NODISCARD enum status web_check(const struct config *config, char out_why[HTTP_WHY_LEN]);

/* For a node whose port is configured, once its dispatcher is there. */
NODISCARD enum status web_open(struct context *context, const struct service_node *node,
                               uint32_t connections_max, char out_why[HTTP_WHY_LEN],
                               struct web **out_web);

/* No route asks the node or its dispatcher after this. `cb` later, when it is freed. */
void web_close(struct web *web, void (*cb)(void *ctx), void *ctx);

/* The port's part of the node's status and of its metrics. `web` is NULL if it is off. */
void web_add_status(const struct web *web, struct fields *out);
void web_add_metrics(const struct web *web, struct fields *out);

#endif
