/* /metrics: the node's metrics in Prometheus' text format. They show no key, owner or namespace. */
#ifndef NODE_API_HTTP_METRICS_H_
#define NODE_API_HTTP_METRICS_H_

#include "node/api/http/http.h"
#include "node/api/service.h"

/* Borrows `node` until the server is closed. */
void metrics_add_route(struct http *http, struct service_node *node);

/* Appends the page for those fields. A name that ends in `_total` is a counter, any other a gauge.
 * Prometheus wants base units, so one that ends in `_ms` or `_us` is given in `_seconds`. */
void metrics_format(const struct fields *metrics, struct buf *out);

#endif
