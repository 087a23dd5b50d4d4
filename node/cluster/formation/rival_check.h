/* Stops a cluster with a single voter from granting beside a *rival*: another cluster at an address
 * of --join that has the same bootstrap secret.
 *
 * A restore makes a cluster with one voter, so restoring on several nodes makes several clusters.
 * While its cluster has a single voter, a node asks the listed nodes for their cluster's id. If a
 * rival answers and this cluster's members, up or down, are no majority of the list, the node
 * fences its dispatcher. Two majorities of one list cannot exist, and one wrong node cannot stop
 * the others. A fenced cluster still admits nodes, which is one way to become the majority.
 *
 * After a start the node grants nothing before its first round has ended. Only answers under the
 * secret count. */
#ifndef NODE_CLUSTER_FORMATION_RIVAL_CHECK_H_
#define NODE_CLUSTER_FORMATION_RIVAL_CHECK_H_

#include "fsm/base/units.h"
#include "node/cluster/base/roster.h"
#include "node/net/tls/session.h"

/* How long a second cluster at an address of --join is remembered after it stops answering, so that
 * this node does not resume granting leases while that cluster merely restarts. */
#define RIVAL_CHECK_MEMORY_NS (5 * NS_PER_S)

struct rival_check;

/* Creates the check for a second cluster at the addresses of --join. `secret`, the bootstrap
 * secret, is borrowed and must outlive the check. */
struct rival_check *rival_check_create(struct context *context, struct roster *roster,
                                       const struct tls_secret *secret);
void rival_check_destroy(struct rival_check *check);

/* Starts or stops asking the nodes of --join whether they are in a second cluster, and accordingly
 * forbids or allows this node to grant leases. Call it whenever the members may have changed, and
 * once before the first client request is handled. */
void rival_check_update(struct rival_check *check);

/* Returns a warning while a second cluster answers at an address of --join, and NULL otherwise. */
const char *rival_check_conflict(const struct rival_check *check);

/* Returns the reason why this node refuses to grant leases: a second cluster answers at an address
 * of --join, or the first check for one has not ended. Otherwise returns NULL. */
const char *rival_check_why_fenced(const struct rival_check *check);

/* Stops asking the nodes of --join which cluster they are in. Call it before rival_check_destroy(),
 * while the loop still runs. */
void rival_check_abort(struct rival_check *check);

#endif
