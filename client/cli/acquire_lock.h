/* Serializes the acquisition of a key among `hold` processes that may share an owner name.
 *
 * The cluster grants a claim to the key's present owner, so a claim alone does not keep two such
 * processes apart. Each checks that the key is free and claims it while it holds this lock: a short
 * lease on the same key in the namespace `tenure.hold`, under an owner that no other process has.
 * The key's own lease stays an ordinary one, and a node of any release can serve the lock. */
#ifndef CLIENT_CLI_ACQUIRE_LOCK_H_
#define CLIENT_CLI_ACQUIRE_LOCK_H_

#include "client/cli/cli.h"

struct acquire_lock;

/* Borrows `key`. Calls end early once `cancel_fd` is readable. NULL: out of memory. */
struct acquire_lock *acquire_lock_create(const struct options *options, const char *key,
                                         int cancel_fd);

/* Does not release the lock, which then ends with its TTL. NULL is harmless. */
void acquire_lock_destroy(struct acquire_lock *lock);

/* Waits for the lock in order of arrival. False: *out_failure says why it was not granted. */
bool acquire_lock_take(struct acquire_lock *lock, struct tenure_failure *out_failure);

/* The deadline for a call that must not outlast the lock. 0: too little time is left for one. */
uint64_t acquire_lock_left_ms(const struct acquire_lock *lock);

/* If this fails, the lock ends with its TTL. */
void acquire_lock_release(struct acquire_lock *lock);

#endif
