/* The overview of this node and its cluster, which the dashboard requests every second. */
#ifndef NODE_API_DASHBOARD_OVERVIEW_H_
#define NODE_API_DASHBOARD_OVERVIEW_H_

#include <jansson.h>

#include "node/api/service_node.h"

/* Returns the dashboard's overview of this node and its cluster, as a new JSON object. Its
 * "status", "metrics" and "members" use the field names of the local API, and "findings" are those
 * of `tenure doctor`. Each member also has "leaderless", true if that member reports that it has no
 * contact with a leader. A histogram appears among the metrics as an array of {"upto_ns", "count"};
 * the last bucket's bound is null. */
json_t *overview_build(const struct service_node *node, const struct dispatch *dispatch,
                       const struct caller *caller);

#endif
