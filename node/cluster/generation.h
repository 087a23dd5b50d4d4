/* Handles a peer of another generation of this cluster, as there are after a recovery: this node
 * follows it, stops as superseded, or has its own cluster record that leases may have been lost. */
#ifndef NODE_CLUSTER_GENERATION_H_
#define NODE_CLUSTER_GENERATION_H_

#include "node/cluster/seeds.h"

struct generation;

struct generation *generation_create(struct context *context, struct roster *roster,
                                     struct seeds *seeds);
void generation_destroy(struct generation *generation);

/* As on_generation of struct link_callbacks. May set `superseded` in the context. */
void generation_on_met(struct generation *generation, const struct cluster_identity *theirs);

/* With each tick: submits the record of a loss until it is committed. */
void generation_tick(struct generation *generation, uint64_t now_ns);

/* True while a superseded node must stay up for that record. */
bool generation_delays_stop(const struct generation *generation);

#endif
