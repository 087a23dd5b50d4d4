/* The Redis port (--redis) as a part of a node: what it is given, and what it reports. */
#ifndef NODE_SERVER_REDIS_PORT_H_
#define NODE_SERVER_REDIS_PORT_H_

#include "node/api/fields.h"
#include "node/api/resp/resp.h"
#include "node/cluster/base/context.h"

/* For a node whose port is configured, once its dispatcher is there. */
NODISCARD enum status redis_port_open(struct context *context, const struct service_node *node,
                                      uint32_t connections_max, char out_why[RESP_WHY_LEN],
                                      struct resp **out_resp);

/* The port's part of the node's status and of its metrics. `resp` is NULL if it is off. */
void redis_port_add_status(const struct resp *resp, struct fields *out);
void redis_port_add_metrics(const struct resp *resp, struct fields *out);

#endif
