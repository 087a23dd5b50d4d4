/* Who can be renewed with whom: the leases of one namespace and TTL, in the order in which they are
 * due. A part of lease_set.c, which decides when that is; lease_set_due_ns() and lease_set_late()
 * are here as well. */
#ifndef CLIENT_LEASE_RENEW_BATCH_H_
#define CLIENT_LEASE_RENEW_BATCH_H_

#include "client/lease/lease_set.h"

void renew_groups_init(struct lease_set *lease_set);

/* It may be in another group, or in none. There it is due never, until somebody says when. */
void renew_batch_join(struct lease_set *lease_set, struct lease_set_entry *entry, uint64_t ttl_ms);

/* Harmless where it is in none. The last one takes the group with it. */
void renew_batch_leave(struct lease_set *lease_set, struct lease_set_entry *entry);

/* It is in a group, and due then. */
void renew_batch_schedule(struct lease_set *lease_set, struct lease_set_entry *entry,
                          uint64_t due_ns);

/* Where its next leases come from; for an empty one the group that is due first. NULL: none. */
const struct renew_group *renew_batch_of_batch(const struct lease_set *lease_set,
                                               const struct lease_set_batch *batch,
                                               uint64_t now_ns);

/* Adds the lease that is due first. False: it is not due yet, or is for another call. */
bool renew_batch_pick(const struct renew_group *group, uint64_t now_ns,
                      struct lease_set_batch *batch);

#endif
