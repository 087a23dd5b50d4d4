/* Connects the Redis port (--redis) to the node, and reports the port's status and metrics. */
#ifndef NODE_SERVER_BASE_REDIS_PORT_H_
#define NODE_SERVER_BASE_REDIS_PORT_H_

#include "node/api/fields.h"
#include "node/api/resp/resp.h"
#include "node/cluster/base/context.h"

/* Opens the Redis port. Call it only if --redis is set, and after the dispatcher has been created.
 * On failure, writes the reason to `out_why`. */
[[nodiscard]] enum status redis_port_open(struct context *context, const struct service_node *node,
                                          uint32_t connections_max, char out_why[RESP_WHY_LEN],
                                          struct resp **out_resp);

/* Appends the Redis port's fields to the node's status; the next function does so for its metrics.
 * `resp` is NULL if the port is off. */
void redis_port_add_status(const struct resp *resp, struct fields *out);
void redis_port_add_metrics(const struct resp *resp, struct fields *out);

#endif
