/* The dashboard: a page at `/`, and the routes that feed it. It changes nothing in the cluster.
 *
 *   /api/overview   status, members, metrics and findings of this node      overview.h
 *   /api/leases     a search through the leases of all namespaces           lease_search.h
 *   /api/events     server-sent events with the changes of leases           event_feed.h
 *
 * The routes serve the page of their own release; they are no interface for other programs. */
#ifndef NODE_API_DASHBOARD_DASHBOARD_H_
#define NODE_API_DASHBOARD_DASHBOARD_H_

#include "node/api/http/http.h"
#include "node/api/service.h"

struct dashboard;

/* Adds the routes to `http`. Copies `node`, and borrows the rest. */
struct dashboard *dashboard_create(struct http *http, struct loop *loop, struct dispatch *dispatch,
                                   const struct service_node *node);

/* After http_close has returned. */
void dashboard_destroy(struct dashboard *dashboard);

#endif
