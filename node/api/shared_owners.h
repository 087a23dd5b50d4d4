/* Owners under whose name several processes write (hazard D18).
 *
 * An owner is to be one instance of a gateway. Where two have one name, as the workers of a server
 * that made it before it forked, the table takes them for one, and neither keeps the other out.
 * Nothing fails then, so a node says what it sees.
 *
 * One process after the other is a restart, or a script that calls the command line. An owner is
 * *shared* once a process writes again after another one has: these two lived at the same time.
 * It informs people and decides nothing. Pure; times are monotonic nanoseconds. */
#ifndef NODE_API_SHARED_OWNERS_H_
#define NODE_API_SHARED_OWNERS_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"
#include "fsm/base/units.h"

#define SHARED_OWNERS_MAX       1024u /* beyond, the one that is silent the longest is forgotten */
#define SHARED_OWNERS_PIDS_MAX  32u   /* the last processes of each that are known again */
#define SHARED_OWNERS_WINDOW_NS (600u * NS_PER_S) /* an owner counts for so long after that */

struct shared_owners {
    struct tree all;    /* by owner and namespace */
    struct list recent; /* the same; who wrote last is last */
};

void shared_owners_init(struct shared_owners *owners);
void shared_owners_deinit(struct shared_owners *owners);

/* That process writes as that owner; both names are valid. `pid` 0: the kernel does not say which,
 * as of a process in another container, and nothing is noted. */
void shared_owners_see(struct shared_owners *owners, struct slice ns, struct slice owner,
                       int32_t pid, uint64_t now_ns);

/* How many are shared, and the one of them that wrote last, or ""; borrowed until the next is seen.
 */
unsigned shared_owners_count(const struct shared_owners *owners, uint64_t now_ns,
                             const char **out_owner);

#endif
