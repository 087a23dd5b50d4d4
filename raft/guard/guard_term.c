/* The guard's writes of the term and the vote ("terms on the loop").
 *
 * Libraft takes both for stored when its call returns, so its backend writes them on the loop. Here
 * the backend may answer RAFT_BUSY: it has begun the write, and the guard repeats the call in each
 * turn until it succeeds. Nothing that depends on the write happens meanwhile. The guard holds
 * entries and snapshots back, so that the log on disk never has a later term than the stored one,
 * and the owner holds its messages back (guard_term_pending()).
 *
 * Libraft sets a term and then the vote, which would cost two syncs. The guard passes both on
 * together, and the backend's set_term may leave the writing to the set_vote that follows. */
#include "raft/guard/guard_internal.h"

#include "fsm/base/units.h"

int guard_io_set_term(struct raft_io *io, raft_term term)
{
    struct guard *guard = guard_of(io);
    guard->unstored_term = term;
    guard->unstored_vote = 0; /* a term begins without a vote */
    return 0;
}

int guard_io_set_vote(struct raft_io *io, raft_id server_id)
{
    struct guard *guard = guard_of(io);
    guard->unstored_term = max_u64(guard->unstored_term, guard_raft(guard)->current_term);
    guard->unstored_vote = server_id;
    guard_store_term(guard);
    return 0;
}

bool guard_term_pending(const struct guard *guard)
{
    return guard->unstored_term != 0;
}

/* Returns true if the backend's `code` says that it has stored a value. An error stops the node. */
static bool guard_is_stored(struct guard *guard, int code, const char *what)
{
    if (code != 0 && code != RAFT_BUSY) {
        guard_fail_io(guard, code, what);
    }
    return code == 0;
}

void guard_store_term(struct guard *guard)
{
    struct raft_io *backend = guard->backend;
    if (guard->failed || !guard_term_pending(guard)) {
        return;
    }
    if (guard_is_stored(guard, backend->set_term(backend, guard->unstored_term),
                        "writing the term") &&
        guard_is_stored(guard, backend->set_vote(backend, guard->unstored_vote),
                        "writing the term and the vote")) {
        guard->unstored_term = 0;
        guard_serve_appends(guard);
    }
}
