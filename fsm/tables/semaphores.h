/* Stores the permits of leases, by the key on which they are.
 *
 * A semaphore is a key on which permits or tickets (tickets.h) exist. Nobody creates or deletes it:
 * it is an index, which is rebuilt when a snapshot is loaded. Its sums include the permits of
 * leases that have ended but are still stored. fsm_permits.c removes those before it decides. */
#ifndef FSM_TABLES_SEMAPHORES_H_
#define FSM_TABLES_SEMAPHORES_H_

#include "fsm/tables/lease_table.h"
#include "fsm/tables/tally.h"

struct semaphore {
    struct tree_node node; /* entry in the namespace's tree of semaphores, by key */
    struct lease_namespace *ns;
    struct tally holders; /* the permits on the key (struct held_permit) */
    struct tally queue;   /* the tickets that stand in its queue (struct ticket_place) */

    /* The next four fields are working memory; no outcome depends on them. This one has the tickets
     * that this key has refused and that have not been woken since (struct ticket), oldest first.
     */
    struct tree sleepers;
    struct list changed_link; /* link in semaphores.changed */
    bool permit_ended;        /* true if a permit on the key has ended during this log entry */
    /* The token of the last purge or release_all after which the holders were searched for leases
     * that it has ended. */
    uint64_t searched_upto;

    size_t key_len;
    uint8_t key[];
};

/* One permit of a lease. `node.number` is the fencing token with which it was first granted. */
struct held_permit {
    struct tally_node node;
    struct semaphore *semaphore;
    struct lease *lease;
    uint64_t since_ms;
};

/* All permits of one lease, in the order of the request. The lease points to it (lease_permits). */
struct permit_set {
    uint32_t count;
    struct held_permit permits[];
};

struct semaphores {
    /* The semaphores that may have gained room, or become empty, during this log entry. */
    struct list changed;
    uint64_t permit_count;
    uint64_t permit_keys_len; /* the sum of the lengths of all permits' keys */
    uint64_t memory_len;
};

void semaphores_init(struct semaphores *semaphores);
/* Frees the semaphores of a namespace and their permits, when the state is destroyed. Its tickets
 * must be gone. */
void semaphores_free_all(struct semaphores *semaphores, struct lease_table *table,
                         struct lease_namespace *ns);

struct semaphore *semaphore_find(const struct lease_namespace *ns, struct slice key);
/* Returns the key's semaphore, and creates it if necessary. The caller must then put a permit or a
 * ticket on it. */
struct semaphore *semaphore_get(struct semaphores *semaphores, struct lease_namespace *ns,
                                struct slice key);
/* Adds the semaphore to the list of those that may have gained room. */
void semaphore_note_change(struct semaphores *semaphores, struct semaphore *semaphore);
void semaphore_free_if_empty(struct semaphores *semaphores, struct lease_table *table,
                             struct semaphore *semaphore);

static inline struct slice semaphore_key(const struct semaphore *semaphore)
{
    return slice_from(semaphore->key, semaphore->key_len);
}

/* Returns the weight and limit with which a permit counts, as an element of a tally. */
struct tally_sum permit_share(const struct permit *permit, uint64_t expiry_ms);

/* The rule of every decision: returns true if `share` fits at a key beside what is `used` there and
 * what the `older` tickets need, within the smallest limit of itself and of those tickets. */
static inline bool share_fits(uint64_t used, struct tally_sum older, struct tally_sum share)
{
    return used + older.weight + share.weight <= min_u64(older.limit, share.limit);
}

uint64_t permit_digest(uint64_t seed, const struct permit *permit);

/* A permit as a grant or a snapshot gives it to a lease. */
struct permit_grant {
    struct permit permit;
    uint64_t number; /* no other lease's permit on that key may have it */
    uint64_t since_ms;
};

/* Replaces the permits of a lease by these 1..PERMITS_MAX. */
void permits_replace(struct semaphores *semaphores, struct lease_table *table, struct lease *lease,
                     const struct permit_grant *grants, uint32_t count);
/* Takes the permits off their keys and frees them, after their lease was removed. */
void permit_set_destroy(struct semaphores *semaphores, struct permit_set *set);
void permit_set_extend(struct permit_set *set, uint64_t expiry_ms);
uint64_t permit_set_digest(uint64_t seed, const struct permit_set *set);
/* Returns the permit on this key, or NULL. `set` may be NULL. */
const struct held_permit *permit_set_find(const struct permit_set *set, struct slice key);

/* Returns the permit as its request named it. */
struct permit held_permit_request(const struct held_permit *held);

static inline const struct held_permit *held_permit_of(const struct tally_node *node)
{
    return CONTAINER_OF_CONST(node, struct held_permit, node);
}

#endif
