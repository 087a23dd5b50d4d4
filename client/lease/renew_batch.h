/* Renewal groups: the leases with one namespace and TTL, ordered by when they are due. This is a
 * part of lease_set.c, which sets the due times. renew_batch.c also implements lease_set_due_ns()
 * and lease_set_late(). */
#ifndef CLIENT_LEASE_RENEW_BATCH_H_
#define CLIENT_LEASE_RENEW_BATCH_H_

#include "client/lease/lease_set.h"

void renew_groups_init(struct lease_set *lease_set);

/* Moves the entry to the renewal group for its namespace and `ttl_ms`, creating the group if
 * needed. After a move, the entry is not due until renew_batch_schedule() is called. */
void renew_batch_join(struct lease_set *lease_set, struct lease_set_entry *entry, uint64_t ttl_ms);

/* Removes the entry from its renewal group, if it has one, and frees a group that becomes empty. */
void renew_batch_leave(struct lease_set *lease_set, struct lease_set_entry *entry);

/* Sets when the entry's next renewal is due. The entry must be in a group. */
void renew_batch_schedule(struct lease_set *lease_set, struct lease_set_entry *entry,
                          uint64_t due_ns);

/* Returns the renewal group (leases with one namespace and TTL) from which to fill `batch`: the
 * group of the leases already in it or, for an empty batch, the group that is due first. Returns
 * NULL if there is no group, or if the batch is empty, nothing is due yet, and batch->joins does
 * not allow early renewals. */
const struct renew_group *renew_batch_of_batch(const struct lease_set *lease_set,
                                               const struct lease_set_batch *batch,
                                               uint64_t now_ns);

/* Adds the group's earliest lease to the batch. Returns false if that lease is not nearly due yet,
 * does not fit, or differs from the batch in whether it must be re-established. */
bool renew_batch_pick(const struct renew_group *group, uint64_t now_ns,
                      struct lease_set_batch *batch);

#endif
