/* The names are those of `tenure.sandbox` and `tenure.deerflow` in client/python. */
#include "node/why/routine.h"

#define POOL_OWNER      "tenure.sandbox"
#define LEDGER_OWNER    "deerflow-e2b-capacity"
#define TURN_RANDOM_LEN 32u

bool routine_is_shared_owner(struct slice owner)
{
    return slice_equal(owner, slice_text(POOL_OWNER)) ||
           slice_equal(owner, slice_text(LEDGER_OWNER));
}

bool routine_is_worker_key(struct slice key, struct slice owner)
{
    const struct slice turn = slice_text("turn/");
    const struct slice pool = slice_text("pool/");
    if (slice_starts_with(key, pool)) {
        return slice_equal(slice_from(key.base + pool.len, key.len - pool.len), owner);
    }
    return slice_starts_with(key, turn) && key.len > turn.len + TURN_RANDOM_LEN &&
           key.base[key.len - TURN_RANDOM_LEN - 1] == '/';
}

void routine_see(struct routine *routine, const struct change *change)
{
    if (routine_is_worker_key(change->key, change->owner)) {
        uint64_t tag = owner_tag(change->ns, change->owner);
        routine->workers[tag % ROUTINE_WORKER_SLOTS] = tag;
    }
}

static bool is_worker(const struct routine *routine, struct slice ns, struct slice owner)
{
    uint64_t tag = owner_tag(ns, owner);
    return routine->workers[tag % ROUTINE_WORKER_SLOTS] == tag;
}

bool routine_explains_end(const struct routine *routine, const struct change *change)
{
    enum end_reason reason = change->ended.reason;
    if (reason == END_REASON_RELEASED) {
        return routine_is_shared_owner(change->owner) ||
               is_worker(routine, change->ns, change->owner);
    }
    if (reason == END_REASON_TAKEN) {
        return is_worker(routine, change->ns, change->owner) &&
               is_worker(routine, change->ns, change->previous_owner);
    }
    return reason == END_REASON_EXPIRED && slice_equal(change->owner, slice_text(POOL_OWNER));
}
