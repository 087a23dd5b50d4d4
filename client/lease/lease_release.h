/* Decides which token a release through the keeper names, and what it does to the keeper's lease.
 *
 * A release that names no token means the one that the keeper holds, never a teardown marker or the
 * lease of another keeper under the same owner. A release that names another token leaves the
 * keeper's lease alone, however it ends.
 *
 * Pure, as lease_set.h. */
#ifndef CLIENT_LEASE_LEASE_RELEASE_H_
#define CLIENT_LEASE_LEASE_RELEASE_H_

#include "client/lease/lease_set.h"

/* The release of one key. The caller fills in the first four members; the slices are borrowed. */
struct release {
    struct slice ns;
    struct slice key;
    bool named;     /* the caller has given `token` */
    uint64_t token; /* the guard to send; 0 matches no lease */

    struct lease_set_entry *entry; /* closed until the end; NULL: the keeper's lease is not meant */
    bool unsettled;                /* an acquire that ended UNKNOWN may have drawn a later token */
};

/* Call it when lease_set_busy() is false, or true only through this call's other keys. False: the
 * key has the marker of a reservation; nothing is to be sent, and the release needs no end. */
bool release_begin(struct lease_set *lease_set, struct release *release);

/* True: the outcome names our own lease under a token that we had not heard of. `token` is that one
 * now, and the release is to be sent once more. Touches no table. */
bool release_retarget(struct release *release, const struct outcome *outcome);

/* An error counts as the outcome UNKNOWN. `answer` NULL: the request was INVALID, and the lease is
 * kept. */
void release_end(struct lease_set *lease_set, const struct release *release,
                 const struct held_lease_answer *answer, uint64_t now_ns);

#endif
