/* Makes every replica forget records of ended leases before their time.
 *
 * The leader writes two `configure` commands into one entry: the first lowers a setting, and the
 * second restores it. An entry is applied whole or not at all, so no read, snapshot or later leader
 * ever sees the low value. Raising a setting brings nothing back (fsm_forget.c). Every release that
 * reads these commands forgets the same records, so this needs no format.
 *
 * The second command must not fail where the first ran. So the two use an origin of their own, and
 * each confirms the one before it: that origin is never full.
 *
 * Use it only on a serving leader, and only while no operator's `configure` is under way, because
 * the value that it restores is the table's. */
#ifndef NODE_DISPATCH_MEMORY_FORGETTER_H_
#define NODE_DISPATCH_MEMORY_FORGETTER_H_

#include "raft/replica/replica.h"

struct forgetter;

struct forgetter *forgetter_create(struct replica *replica);

/* Close the replica first, so that no proposal is pending. */
void forgetter_destroy(struct forgetter *forgetter);

/* Returns true if the forgetter has an origin in this term. Otherwise it asks for one. */
bool forgetter_prepare(struct forgetter *forgetter, uint64_t node_id, uint64_t term);

/* Proposes to forget the tombstones, purges and idle owners that are older than `retention_ms`.
 * Does nothing while an earlier such proposal is under way, or if the replica refuses it. */
void forgetter_forget(struct forgetter *forgetter, uint64_t retention_ms);

/* Proposes a command that ends a lease, so that the lease's owner keeps only `departures_max`
 * departures. Returns false if it has proposed nothing. */
bool forgetter_trim(struct forgetter *forgetter, uint64_t departures_max,
                    const struct replica_command *command);

/* Does the same for a lease that has expired. If it is renewed in time after all, it stays. */
void forgetter_trim_expired(struct forgetter *forgetter, uint64_t departures_max, struct slice ns,
                            struct slice key);

#endif
