/* Decides which token a release through the keeper names, and what it does to the keeper's lease.
 *
 * A release that names no token means the one that the keeper holds, never a teardown marker or the
 * lease of another keeper under the same owner. A release that names another token leaves the
 * keeper's lease alone, however it ends.
 *
 * Like lease_set.h, this module does no I/O. */
#ifndef CLIENT_LEASE_LEASE_RELEASE_H_
#define CLIENT_LEASE_LEASE_RELEASE_H_

#include "client/lease/lease_set.h"

/* The release of one key. The caller fills in the first four members; the slices are borrowed. */
struct release {
    struct slice ns;
    struct slice key;
    /* True if the caller has chosen the fencing token to release. If false, the keeper's own token
     * for the key is used. */
    bool named;
    uint64_t token; /* release only a lease with this token; 0 matches no lease */

    /* The keeper's record of the key's lease, which may be neither acquired nor renewed until
     * release_end(). NULL if the release does not concern the keeper's lease. */
    struct lease_set_entry *entry;
    /* An acquire of this key ended UNKNOWN, so the lease may have a later token than we know. */
    bool unsettled;
};

/* Chooses the fencing token that a release sends. If the release concerns the keeper's own lease,
 * also blocks acquires and renewals of that lease until release_end(). Call it when
 * lease_set_busy() is false, or is true only because of other keys of the same call. Returns false
 * if the caller named no token and this process holds a teardown marker on the key
 * (lease_set_is_claimed()); the caller then sends nothing and does not call release_end(). */
bool release_begin(struct lease_set *lease_set, struct release *release);

/* Takes the place of release_begin() for a release that has timed out or was cancelled while it
 * waited. If the release concerns the keeper's own lease, the renewals stop, and the TTL ends it.
 */
void release_abandon(struct lease_set *lease_set, const struct release *release);

/* Returns true if the release was refused because our own lease has a later token, from an acquire
 * that ended UNKNOWN. release->token is then that token, and the caller sends the release once
 * more. Does not touch the lease set. */
bool release_retarget(struct release *release, const struct outcome *outcome);

/* Applies the result of a release to the lease set. The caller passes an error as the outcome
 * UNKNOWN, or a NULL `answer` if the request was INVALID, in which case the lease is kept. */
void release_end(struct lease_set *lease_set, const struct release *release,
                 const struct held_lease_answer *answer, uint64_t now_ns);

#endif
