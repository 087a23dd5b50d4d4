/* Remembers since when this node has had its vote, and whether it has lent it at a stop.
 *
 * The leader needs both to give a lent vote back (node/membership/roles.h), and learns them from
 * gossip. They are kept in the file `seniority`, so that they outlast a restart of the lender or
 * of the borrower. The file is only a hint: without it, a vote stays where it is. */
#ifndef NODE_CLUSTER_SENIORITY_H_
#define NODE_CLUSTER_SENIORITY_H_

#include "node/cluster/formation/succession.h"

struct seniority;

struct seniority *seniority_create(struct context *context, struct discovery *discovery,
                                   struct succession *succession);
void seniority_destroy(struct seniority *seniority);

/* Reads the file. Call it once, after the replica is open and before gossip begins. */
void seniority_load(struct seniority *seniority);

/* Returns the writer of the file, or NULL before seniority_load(). The module's owner closes it. */
struct atomic_file *seniority_file(const struct seniority *seniority);

/* Follows this node's role and phase. Call it at the end of each iteration of the event loop. */
void seniority_turn(struct seniority *seniority);

/* Returns true if this node may be due a vote, and has been ready for too short a time to have the
 * leader's opinion of that. */
bool seniority_awaits_leader(const struct seniority *seniority);

#endif
