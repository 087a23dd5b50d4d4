/* Detects owner names that several processes use at the same time.
 *
 * An owner name should identify one instance of an application. If two processes use the same name,
 * such as workers that inherited it across fork(), the lease table treats them as one holder and
 * neither excludes the other. No call fails in that case, so the node reports it.
 *
 * Processes that use a name one after the other are normal: a restart, or a script that runs the
 * CLI. An owner is *shared* once a process writes again after another process has written, which
 * proves that both were alive at the same time. The result is only reported to operators and
 * affects no decision.
 *
 * Pure; times are monotonic nanoseconds. */
#ifndef NODE_API_NATIVE_SHARED_OWNERS_H_
#define NODE_API_NATIVE_SHARED_OWNERS_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"
#include "fsm/base/units.h"

/* The most owner names that are monitored for use by several processes. Beyond this, the name that
 * has not been used in a write for longest is forgotten. */
#define SHARED_OWNERS_MAX 1024u

#define SHARED_OWNERS_PIDS_MAX 32u /* most recent process ids remembered for each owner */

#define SHARED_OWNERS_EXEMPT_MAX 256u /* most recent processes whose writes do not count */

/* How long an owner name is still reported as used by several processes, after their writes last
 * alternated. */
#define SHARED_OWNERS_WINDOW_NS (600u * NS_PER_S)

struct shared_owners {
    struct tree all;    /* the tracked owners, keyed by owner name and namespace */
    struct list recent; /* the tracked owners in the order of their last write, oldest first */
    int32_t exempt[SHARED_OWNERS_EXEMPT_MAX]; /* most recent first; 0 in unused slots */
};

void shared_owners_init(struct shared_owners *owners);
void shared_owners_deinit(struct shared_owners *owners);

/* Records that process `pid` made a write as `owner` in namespace `ns`. Both names must be valid.
 * Does nothing if `pid` is 0, which the kernel reports for a process that this node cannot see,
 * such as one in another container. */
void shared_owners_see(struct shared_owners *owners, struct slice ns, struct slice owner,
                       int32_t pid, uint64_t now_ns);

/* Records that process `pid` has asked with `only_new`, as a nested `tenure hold` does. It takes
 * turns with the other processes of its owner, so its writes do not count from then on. */
void shared_owners_exempt(struct shared_owners *owners, int32_t pid);

/* Returns the number of owners that several processes share. Sets *out_owner to the one that wrote
 * most recently, or to ""; the string is valid until the next shared_owners_see(). In place of
 * the value of a Redis lock, which lets anybody release that lock, it is "(hidden)". */
unsigned shared_owners_count(const struct shared_owners *owners, uint64_t now_ns,
                             const char **out_owner);

#endif
