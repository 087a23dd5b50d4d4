/* The lease of a lock, in a keeper from keeper_create_for_locks(). The lock acquires and releases
 * the lease itself, under an owner that nothing else uses, and the keeper only renews it. The lease
 * is never re-established, and its loss is final. */
#ifndef CLIENT_KEEPER_KEPT_LOCK_H_
#define CLIENT_KEEPER_KEPT_LOCK_H_

#include "client/tenure.h"

/* Why a lease is lost if the cluster has refused to renew or release it. */
#define KEPT_LOCK_ENDED "the cluster has ended its lease, as after a take or a purge"

struct lease_set_entry;

/* Has the keeper renew the lease that `call` was granted in the client's namespace, and returns its
 * entry, which is valid until kept_lock_end(). The keeper takes the connection of `view`, a view of
 * its client, so that its renewals need no new descriptor. */
struct lease_set_entry *kept_lock_begin(struct tenure_keeper *keeper, struct tenure_client *view,
                                        const struct tenure_call *call,
                                        const struct tenure_outcome *granted);

/* Returns true if the lease is held at this moment, and the keeper has not been stopped. */
bool kept_lock_holds(struct tenure_keeper *keeper, const struct lease_set_entry *entry);

/* The state of a lock's lease when its renewals were stopped. */
struct kept_lock_end {
    const char *loss; /* why the lease is not held, as a static string; NULL if it is */
    bool is_renewing; /* a renewal is still in flight */
};

/* Stops renewing the lease. If no other is left, moves the keeper's connection to `view`, for the
 * release. */
struct kept_lock_end kept_lock_end(struct tenure_keeper *keeper, struct tenure_client *view,
                                   struct lease_set_entry *entry);

#endif
