/* An ephemeral node that has lost its seat, or whose certificate counts no more, joins again under
 * a new id. Only its identity among peers changes: clients stay connected, and requests under way
 * keep their numbers.
 *
 * If only strangers answer where its cluster was, and it has no token file to read again, it exits:
 * its supervisor may have a newer token. On other nodes this does nothing. */
#ifndef NODE_CLUSTER_REJOIN_H_
#define NODE_CLUSTER_REJOIN_H_

#include "node/cluster/join.h"

struct rejoin;

struct rejoin *rejoin_create(struct context *context, struct roster *roster,
                             struct discovery *discovery, struct keyring *keyring,
                             struct join *join);
void rejoin_destroy(struct rejoin *rejoin);

/* A connection that this node dialled was refused, by either end. */
void rejoin_on_refused(struct rejoin *rejoin, const char *address);

/* At the end of a turn, before roster_turn(). */
void rejoin_turn(struct rejoin *rejoin);

#endif
