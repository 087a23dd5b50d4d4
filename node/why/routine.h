/* Recognises what the product's own clients do by design, so that the node does not report it as
 * trouble. The sandbox pool keeps records under an owner that all its workers share, and a turn
 * takes its sandbox from the worker that had it before. Released pools do not announce themselves,
 * so they are known by their names. The result affects only the log and the status. */
#ifndef NODE_WHY_ROUTINE_H_
#define NODE_WHY_ROUTINE_H_

#include "fsm/codec/changes.h"

#define ROUTINE_WORKER_SLOTS 4096u

/* The owners that are a pool's workers. All zeros is a valid state. */
struct routine {
    /* Each worker's owner_tag(), indexed by that hash modulo the size. If another worker overwrites
     * a slot, the next turn of the first one restores it. */
    uint64_t workers[ROUTINE_WORKER_SLOTS];
};

/* True if processes share this owner on purpose, so that any of them can renew or release. */
bool routine_is_shared_owner(struct slice owner);

/* True if only a pool's worker holds this key: `turn/ID/RANDOM`, or `pool/` and its own name. */
bool routine_is_worker_key(struct slice key, struct slice owner);

/* Call it with every change, so that it learns the workers. */
void routine_see(struct routine *routine, const struct change *change);

/* True if the change ends a lease by design: a worker or a shared owner has released it, one worker
 * has taken it from another, or it is a pool's record and has expired. */
bool routine_explains_end(const struct routine *routine, const struct change *change);

/* Identifies an owner in records that only inform, where a collision does no harm. */
static inline uint64_t owner_tag(struct slice ns, struct slice owner)
{
    return hash64(hash64(0, ns.base, ns.len), owner.base, owner.len);
}

#endif
