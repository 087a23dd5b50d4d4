/* The dashboard: a page at `/`, and the routes that feed it. It changes nothing in the cluster.
 *
 *   /api/overview   status, members, metrics and findings of this node      overview.h
 *   /api/history    {"samples", "changes"} of the last five minutes         history.h
 *   /api/leases     a search through the leases of all namespaces           lease_search.h
 *   /api/queues, /api/shares, /api/owners, /api/namespaces                  lease_search.h
 *   /api/events     server-sent events with the changes of leases           event_feed.h
 *
 * The routes serve only the page of the same release; they are not a stable API. */
#ifndef NODE_API_DASHBOARD_DASHBOARD_H_
#define NODE_API_DASHBOARD_DASHBOARD_H_

#include "node/api/dashboard/history.h"
#include "node/api/http/http.h"
#include "node/api/service_node.h"

struct dashboard;

/* Creates the dashboard and adds its routes to `http`. Copies *node; the other arguments must
 * outlive the dashboard. */
struct dashboard *dashboard_create(struct http *http, struct loop *loop, struct dispatch *dispatch,
                                   const struct service_node *node, const struct history *history);

/* Frees the dashboard. Call it only after http_close() has returned. */
void dashboard_destroy(struct dashboard *dashboard);

#endif
