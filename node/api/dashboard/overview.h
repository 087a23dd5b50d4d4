/* What the dashboard asks for every second: all that this node says of itself and its cluster. */
#ifndef NODE_API_DASHBOARD_OVERVIEW_H_
#define NODE_API_DASHBOARD_OVERVIEW_H_

#include <jansson.h>

#include "node/api/service.h"

/* A new object: "status", "metrics" and "members" with the names of the local API, "findings" as
 * `tenure doctor` has them. A member also has "leaderless": it reports that it hears no leader.
 * A histogram is a metric too: an array of {"upto_ns", "count"}, the last without a bound. */
json_t *overview_build(const struct service_node *node, const struct dispatch *dispatch);

#endif
