/* A mark ends many leases at once, and lets the state machine remove them later in batches.
 *
 * release_all and purge each take a new token and store it in a mark. From then on, every lease in
 * the mark's scope with a smaller token counts as absent, and its tombstone will carry the mark's
 * time and reason. The scope is one owner's `own` leases, or a whole namespace. Both are kept in
 * lists in token order, so a mark covers a prefix of a list. A mark is freed with its last lease,
 * so there are never more marks than leases.
 *
 * A lease covered by two marks belongs to the earlier one, which has the smaller token. A lease
 * that had already expired when the mark was set ends as expired. */
#ifndef FSM_TABLES_MARKS_H_
#define FSM_TABLES_MARKS_H_

#include "fsm/tables/lease_table.h"
#include "fsm/tables/owner_index.h"

struct mark {
    /* Link in the list of all marks (pending purges and release_alls). */
    struct list link;
    /* Link in the namespace's list of pending purges and release_alls. */
    struct list namespace_link;
    /* Link in the ring of the owner's pending release_alls. The ring has no head: the oldest
     * follows the owner's `last_mark`. */
    struct list owner_link;
    struct lease_namespace *ns; /* the namespace whose leases were ended; not owned */
    /* The owner whose leases a release_all ended, or NULL for a purge of the namespace.
     * Borrowed. */
    struct owner *owner;
    /* The token drawn by the purge or release_all, which ends only leases with smaller tokens. */
    uint64_t upto;
    uint64_t set_ms;
    /* Number of leases that this purge or release_all ended and that still await removal. */
    uint64_t remaining;
};

struct marks {
    /* Every purge and release_all whose leases await removal (struct mark), oldest first. */
    struct list all;
    uint64_t count;
    uint64_t digest; /* sum of the hashes of all marks, for the digest of the replicated state */
};

void marks_init(struct marks *marks);
void marks_deinit(struct marks *marks);

/* The arguments of marks_set, which ends many leases at once and leaves their removal for later.
 * The new mark covers the leases of `owner` other than teardown markers, or the whole namespace if
 * `owner` is NULL. `upto` is a newly issued token. `remaining` is the number of leases that the
 * mark covers and no earlier mark does, at least 1. */
struct mark_scope {
    struct lease_namespace *ns;
    struct owner *owner;
    uint64_t upto;
    uint64_t set_ms;
    uint64_t remaining;
};
void marks_set(struct marks *marks, const struct mark_scope *scope);

/* Returns the token up to which release_all has ended the owner's leases, except teardown markers;
 * 0 if none of them awaits removal. */
static inline uint64_t owner_mark_upto(const struct owner *owner)
{
    return owner->last_mark == nullptr ? 0 : owner->last_mark->upto;
}

/* Returns true if a release_all or purge has ended the lease, which then counts as absent. */
static inline bool lease_marked(const struct lease *lease)
{
    return lease->token <= lease_namespace(lease)->purge_upto ||
           (lease->state == LEASE_STATE_OWN && lease->token <= owner_mark_upto(lease->owner));
}

/* Returns the mark of the earliest purge or release_all that ended the lease, or NULL if none
 * did. */
struct mark *mark_of(const struct lease *lease);

/* Notes that one of the leases that a purge or release_all ended has been removed. Frees that
 * operation's mark if the lease was its last. */
void mark_lease_gone(struct marks *marks, struct mark *mark);

/* Returns the oldest purge or release_all whose leases await removal, or NULL. */
const struct mark *marks_first(const struct marks *marks);

/* Return the next lease to remove among those that a purge or release_all has ended: the first
 * lease of the oldest such operation, overall or in the namespace. NULL if there is none. */
struct lease *marks_first_lease(const struct marks *marks);
struct lease *namespace_first_marked(const struct lease_namespace *ns);

/* Returns the token of the namespace's latest purge or release_all whose leases await removal, or 0
 * if there is none. */
uint64_t namespace_last_mark_token(const struct lease_namespace *ns);

uint64_t mark_digest(const struct mark *mark);

#endif
