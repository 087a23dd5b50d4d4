/* `cluster init`: makes a cluster of this one node, and answers once its first entry is applied. */
#ifndef NODE_CLUSTER_BOOTSTRAP_H_
#define NODE_CLUSTER_BOOTSTRAP_H_

#include "node/cluster/formation/member_claims.h"
#include "node/cluster/seeds.h"

struct bootstrap;

struct bootstrap *bootstrap_create(struct context *context, struct keyring *keyring,
                                   struct seeds *seeds, struct member_claims *claims);
void bootstrap_destroy(struct bootstrap *bootstrap);

/* Calls `cb` once and later, unless the status is not OK; then *out_detail may say why. A node that
 * is in a cluster already answers OK and changes nothing. HINDERED: it is configured to join one,
 * or a cluster claims it as a member. UNKNOWN: the disk failed, and the next start may continue the
 * bootstrap. */
enum status bootstrap_init_cluster(struct bootstrap *bootstrap, const struct proto_request *request,
                                   const char **out_detail, context_done_cb cb, void *call);

/* At the start: takes up a bootstrap that the last run did not finish. */
void bootstrap_resume(struct bootstrap *bootstrap);

/* At the end of a turn: completes pending calls if the bootstrap has been applied. */
void bootstrap_turn(struct bootstrap *bootstrap);

/* Completes pending calls with UNKNOWN; before bootstrap_destroy(). */
void bootstrap_abort(struct bootstrap *bootstrap);

#endif
