/* Makes an ephemeral node join again under a new id when it has been removed from the cluster or
 * its certificate is no longer accepted. Only its identity among peers changes: clients stay
 * connected, and pending requests keep their numbers.
 *
 * If only nodes of another cluster answer at the known addresses, and there is no token file to
 * read again, the node exits, since its supervisor may have a newer token. The module does nothing
 * on nodes that are not ephemeral. */
#ifndef NODE_CLUSTER_REJOIN_H_
#define NODE_CLUSTER_REJOIN_H_

#include "node/cluster/join.h"

struct rejoin;

struct rejoin *rejoin_create(struct context *context, struct roster *roster,
                             struct discovery *discovery, struct keyring *keyring,
                             struct join *join);
void rejoin_destroy(struct rejoin *rejoin);

/* Records that a connection that this node dialled to `address` was refused, by either end. Lasting
 * refusals make an ephemeral node join again or exit. */
void rejoin_on_refused(struct rejoin *rejoin, const char *address);

/* Joins again, or exits, if this ephemeral node has lost its membership. Call it at the end of each
 * iteration of the event loop, before roster_turn(), which would stop a removed node. */
void rejoin_turn(struct rejoin *rejoin);

#endif
