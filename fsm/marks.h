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
#ifndef FSM_MARKS_H_
#define FSM_MARKS_H_

#include "fsm/lease_table.h"
#include "fsm/owner_index.h"

struct mark {
    struct list link;           /* in marks.all */
    struct list namespace_link; /* in lease_namespace.marks */
    struct list owner_link;     /* in owner.marks */
    struct lease_namespace *ns; /* borrowed */
    struct owner *owner;        /* borrowed; NULL if the mark is a purge of the namespace */
    uint64_t upto;              /* the mark's own token; it covers leases with smaller ones */
    uint64_t set_ms;
    uint64_t remaining; /* number of this mark's leases that await removal */
};

struct marks {
    struct list all; /* all marks, oldest first */
    uint64_t count;
    uint64_t digest; /* sum of the digests of all marks */
};

void marks_init(struct marks *marks);
void marks_deinit(struct marks *marks);

/* The arguments of marks_set. The new mark covers the `own` leases of `owner`, or the whole
 * namespace if `owner` is NULL. `upto` is a newly issued token. `remaining` is the number of leases
 * that the mark covers and no earlier mark does, at least 1. */
struct mark_scope {
    struct lease_namespace *ns;
    struct owner *owner;
    uint64_t upto;
    uint64_t set_ms;
    uint64_t remaining;
};
void marks_set(struct marks *marks, const struct mark_scope *scope);

/* Returns true if a release_all or purge has ended the lease, which then counts as absent. */
static inline bool lease_marked(const struct lease *lease)
{
    return lease->token <= lease_namespace(lease)->purge_upto ||
           (lease->state == LEASE_STATE_OWN && lease->token <= lease->owner->mark_upto);
}

/* Returns the earliest mark that covers the lease, or NULL if none does. */
struct mark *mark_of(const struct lease *lease);

/* Counts one of the mark's leases as removed, and frees the mark if that was its last. */
void mark_lease_gone(struct marks *marks, struct mark *mark);

/* The oldest mark, or NULL. */
const struct mark *marks_first(const struct marks *marks);

/* Return the next lease to remove: the first one covered by the oldest mark of all, or by the
 * oldest mark of the namespace. NULL if there is no mark. */
struct lease *marks_first_lease(const struct marks *marks);
struct lease *namespace_first_marked(const struct lease_namespace *ns);

uint64_t mark_digest(const struct mark *mark);

#endif
