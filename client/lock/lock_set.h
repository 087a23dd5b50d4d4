/* What the locks of one client share in one process: the keeper that renews them, and the owner
 * names that they borrow. The client and each lock hold a reference, and the last one to go frees
 * the set and the client. So a lock can still be asked and released after tenure_client_destroy().
 * Thread-safe. */
#ifndef CLIENT_LOCK_LOCK_SET_H_
#define CLIENT_LOCK_LOCK_SET_H_

#include "client/tenure.h"

struct lock_set;

/* One lock's membership in a set. */
struct lock_member {
    struct lock_set *set;
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    char *owner; /* a name that has no lease, and that no other lock uses */
};

/* Adds a lock to the client's set in this process, and creates that set at the first call. Fails
 * only if the keeper cannot be created. */
enum tenure_error lock_set_join(struct tenure_client *client, struct lock_member *out_member,
                                struct tenure_failure *out_failure);

/* Removes a lock from its set. A node remembers an owner for minutes after its last lease, so the
 * name goes to a later lock if `is_owner_clean`: it surely has no lease or ticket, and no request
 * of its can still take effect. Otherwise the name is never used again. */
void lock_set_leave(struct lock_member *member, bool is_owner_clean);

#endif
