/* `cluster init`: makes a cluster of this one node, and answers once its first entry is applied. */
#ifndef NODE_CLUSTER_BOOTSTRAP_H_
#define NODE_CLUSTER_BOOTSTRAP_H_

#include "node/cluster/formation/member_claims.h"
#include "node/cluster/seeds.h"

struct bootstrap;

struct bootstrap *bootstrap_create(struct context *context, struct keyring *keyring,
                                   struct seeds *seeds, struct member_claims *claims);
void bootstrap_destroy(struct bootstrap *bootstrap);

/* Handles `cluster init`. If it returns OK, it calls `cb` once, later; otherwise it never calls
 * `cb`, and *out_detail may give the reason. A node that is already in a cluster answers OK and
 * changes nothing. Returns HINDERED if the node is configured to join a cluster, or an existing
 * cluster still counts it as a member. Returns UNKNOWN if the disk failed; the next start may then
 * continue the bootstrap. */
enum status bootstrap_init_cluster(struct bootstrap *bootstrap, const struct proto_request *request,
                                   const char **out_detail, context_done_cb cb, void *call);

/* Resumes a bootstrap that the previous run did not finish. Called when the node starts. */
void bootstrap_resume(struct bootstrap *bootstrap);

/* Completes pending `cluster init` calls once the log entry that creates the cluster has been
 * applied. Called at the end of each iteration of the event loop. */
void bootstrap_turn(struct bootstrap *bootstrap);

/* Completes pending `cluster init` calls with UNKNOWN. Call it before bootstrap_destroy(). */
void bootstrap_abort(struct bootstrap *bootstrap);

#endif
