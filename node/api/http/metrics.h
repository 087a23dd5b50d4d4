/* /metrics: the node's metrics in Prometheus' text format. They show no key, owner or namespace. */
#ifndef NODE_API_HTTP_METRICS_H_
#define NODE_API_HTTP_METRICS_H_

#include "node/api/http/http.h"
#include "node/api/service_node.h"

/* Registers the route /metrics. `node` must stay valid until the server is closed. */
void metrics_add_route(struct http *http, struct service_node *node);

/* Appends `metrics` to `out` in Prometheus' text format. A name that ends in `_total` is a counter,
 * any other a gauge. Prometheus expects base units, so a metric that ends in `_ms` or `_us` is
 * converted to `_seconds`. */
void metrics_format(const struct fields *metrics, struct buf *out);

#endif
