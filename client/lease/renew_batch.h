/* Who can be renewed with whom: the leases of one namespace and TTL, in the order in which they are
 * due. A part of lease_set.c, which decides when that is; keeping_due_ns() and keeping_late() are
 * here as well. */
#ifndef CLIENT_LEASE_RENEW_BATCH_H_
#define CLIENT_LEASE_RENEW_BATCH_H_

#include "client/lease/lease_set.h"

void keeping_groups_init(struct keeping *keeping);

/* It may be in another group, or in none. There it is due never, until somebody says when. */
void keeping_group_join(struct keeping *keeping, struct kept *kept, uint64_t ttl_ms);

/* Harmless where it is in none. The last one takes the group with it. */
void keeping_group_leave(struct keeping *keeping, struct kept *kept);

/* It is in a group, and due then. */
void keeping_group_schedule(struct keeping *keeping, struct kept *kept, uint64_t due_ns);

/* Where its next leases come from; for an empty one the group that is due first. NULL: none. */
const struct kept_group *keeping_group_of_batch(const struct keeping *keeping,
                                                const struct keeping_batch *batch, uint64_t now_ns);

/* Adds the lease that is due first. False: it is not due yet, or is for another call. */
bool keeping_group_pick(const struct kept_group *group, uint64_t now_ns,
                        struct keeping_batch *batch);

#endif
