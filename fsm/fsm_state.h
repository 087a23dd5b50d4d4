/* The internals of the state machine. Only fsm*.c, snapshot*.c and invariants*.c include this. */
#ifndef FSM_FSM_STATE_H_
#define FSM_FSM_STATE_H_

#include "fsm/base/alloc.h"
#include "fsm/base/buf.h"
#include "fsm/codec/policy.h"
#include "fsm/fsm.h"
#include "fsm/tables/channels.h"
#include "fsm/tables/invites.h"
#include "fsm/tables/lease_table.h"
#include "fsm/tables/marks.h"
#include "fsm/tables/origin_table.h"
#include "fsm/tables/owner_index.h"
#include "fsm/tables/tickets.h"

struct fsm {
    /* The replicated state starts here: the snapshot and the digest cover each field from here to
     * `invites`, or the fields from which it is derived. `bootstrapped` is true once the cluster's
     * bootstrap command has been applied. */
    bool bootstrapped;
    /* The highest format version that any executed command needed. Snapshots and digests use this
     * version, so every release computes the same digest and snapshot for the same log. */
    uint32_t format;
    struct cluster_identity identity;
    struct settings settings;
    uint64_t index;
    uint64_t clock_ms;
    uint64_t token; /* the last number drawn from the counter of fencing tokens */
    /* Cluster time of the bootstrap, or of the last restore, recovery or reported loss of state. No
     * grace period starts earlier. */
    uint64_t lost_ms;
    /* Cluster time at which every grace period that a refused `claim --adopt` was told to wait for
     * is over. */
    uint64_t grace_end_ms;
    /* Retention cutoffs, in cluster time. Records of ended leases (tombstones), of purges and of
     * owners without leases that are older than `forgotten_before_ms` count as forgotten, even if
     * they are still stored. So do nodes' sessions (origins) last active before `silent_before_ms`.
     * Both cutoffs only grow (fsm_forget.c). */
    uint64_t forgotten_before_ms;
    uint64_t silent_before_ms;
    /* The value of the token counter at the first write through the Redis-compatible port, or 0 if
     * there was none. That write reserves the namespaces redis:0..redis:15, and leases in them with
     * a larger token belong to the port. */
    uint64_t redis_token;
    struct lease_table table;
    struct owner_index owners;
    struct marks marks;
    struct semaphores semaphores;
    struct ticket_table tickets;
    struct origin_table origins;
    struct channels channels;
    struct policy policy;
    struct invites invites;

    /* The remaining fields are working memory, not replicated state. */
    struct changes *changes; /* lease changes caused by the last entry */
    /* The wake-ups of the last entry, stored as changes of which only the names are set. */
    struct changes *wakeups;
    /* Position of the running command within its entry, or POSITION_PLACE_END while none runs. */
    uint32_t place;
    struct buf result;
    /* The keys newly granted by the running command. They are stored with its result, so that they
     * can be revoked if the reply does not reach the caller. */
    struct buf grants;
    uint32_t grant_count;
    /* Owned array, reused for each command: the outcome for each of its keys. */
    struct outcome *outcomes;
    size_t outcome_cap;
    /* Owned array, reused for each renew_all: the leases that its owner is reported to have
     * lost. */
    struct departure *departures;
    size_t departure_cap;
    /* Cache of the latest end time and largest token among the ended leases and purges that are
     * past their retention but not removed yet. It is valid while the cutoff for which it was
     * computed, `waiting_before_ms`, equals the current one, `forgotten_before_ms`. */
    struct forgotten waiting;
    uint64_t waiting_before_ms;
};

static inline struct position fsm_position(const struct fsm *fsm)
{
    return (struct position){.index = fsm->index, .place = fsm->place};
}

/* Returns start_ms + period_ms, or EXPIRY_NEVER if the sum overflows. */
static inline uint64_t fsm_after_ms(uint64_t start_ms, uint64_t period_ms)
{
    uint64_t end_ms;
    return add_u64(start_ms, period_ms, &end_ms) ? end_ms : EXPIRY_NEVER;
}

/* The TTL and the expiry of a lease. */
struct lifetime {
    uint64_t ttl_ms;
    uint64_t expiry_ms;
};

/* Returns the lifetime that `op` gives a live lease of its caller. An operation that may be late
 * never shortens it, because the caller may rely on the reply to a later one. No CHECK of the
 * lease: it would compare the owner's name for each key of a renewal. */
static inline struct lifetime fsm_own_lifetime(const struct fsm *fsm, const struct lease *lease,
                                               const struct op *op)
{
    uint64_t expiry_ms = fsm_after_ms(fsm->clock_ms, op->ttl_ms);
    return op->may_be_late && expiry_ms < lease_expiry_ms(lease)
               ? (struct lifetime){lease->ttl_ms, lease_expiry_ms(lease)}
               : (struct lifetime){op->ttl_ms, expiry_ms};
}

/* --- fsm_admin.c */

void fsm_set_settings(struct fsm *fsm, const struct settings *settings);
void fsm_set_identity(struct fsm *fsm, const struct cluster_identity *identity);

/* --- fsm_forget.c: drops tombstones, purges, owners and origins that are too old or too many. */

/* Advances the cluster times before which old records count as forgotten. Call it after the clock
 * or a retention setting has changed. */
void fsm_forget_advance(struct fsm *fsm);

/* Removes a bounded batch of expired or otherwise ended leases, and of records that are too old or
 * too many. The caller must afterwards free the owners and namespaces that became empty. */
void fsm_sweep(struct fsm *fsm);

/* Returns true if a lease that ended at `ended_ms` ended too long ago for its tombstone (the record
 * of its end) to be kept. */
static inline bool fsm_forgotten_end(const struct fsm *fsm, uint64_t ended_ms)
{
    return ended_ms < fsm->forgotten_before_ms;
}

/* Returns the latest end time and the largest token of all forgotten tombstones (records of ended
 * leases) and purges, including those that await removal. Scans the latter, unless
 * fsm_forgotten_refresh has cached them since the clock last moved. */
struct forgotten fsm_forgotten(const struct fsm *fsm);
void fsm_forgotten_refresh(struct fsm *fsm);
/* Returns true if any ended lease whose record (tombstone) has been forgotten had a token larger
 * than `token`. */
bool fsm_forgotten_after(struct fsm *fsm, uint64_t token);

/* Returns the origin (a node's session) with this number, or NULL. An origin that was idle beyond
 * its retention is removed and NULL is returned, so that the result does not depend on how far the
 * batched removal has come. */
struct origin *fsm_find_live_origin(struct fsm *fsm, uint64_t number);

/* --- fsm_lease.c: begins and ends leases, and updates owners, tombstones and marks to match. */

uint64_t fsm_draw_token(struct fsm *fsm);

/* Returns true if the lease has expired at `now_ms`, or was ended by a release_all or purge
 * (marks.h). A dead lease counts as absent although it is still stored. */
static inline bool fsm_lease_dead(const struct lease *lease, uint64_t now_ms)
{
    return lease_expiry_ms(lease) < now_ms || lease_marked(lease);
}

/* Returns true if the lease was granted through the Redis port, so that no record of its end
 * (tombstone or departure) is kept. Each random lock value is an owner, and the operations that
 * need those records are not allowed in the port's namespaces. The lease's end is not counted as
 * forgotten either, since that would restart grace periods in other namespaces. */
static inline bool fsm_lease_traceless(const struct fsm *fsm, const struct lease *lease)
{
    return fsm->redis_token != 0 && lease->token > fsm->redis_token &&
           redis_namespace(namespace_name(lease_namespace(lease)));
}

/* Returns why and when a lease ended that has expired, or was ended by a release_all or purge, but
 * is still stored. No CHECK: it has no clock, so its callers check. */
struct tombstone_end fsm_dead_end(const struct lease *lease);

/* Ends a lease and frees it. Records the end for watchers, for the owner's next renew_all (a
 * departure) and for the key (a tombstone). Also updates the pending release_all or purge that
 * covers the lease, if any. */
void fsm_lease_end(struct fsm *fsm, struct lease *lease, enum end_reason reason, uint64_t ended_ms);
void fsm_lease_end_dead(struct fsm *fsm, struct lease *lease);

/* Stores the tombstone of a key that has none. If the end is already past the retention, only
 * raises the latest end time and largest token of the forgotten records. */
void fsm_remember_end(struct fsm *fsm, struct lease_namespace *ns, struct slice key,
                      const struct tombstone_end *end);

/* Returns the live lease of the key, or NULL. Also removes the key's lease if that has ended, and
 * the record of an end (tombstone) that is past its retention, so that the command's result does
 * not depend on how far the batched removal has come. */
struct lease *fsm_find_live_lease(struct fsm *fsm, struct lease_namespace *ns, struct slice key);
/* Like fsm_find_live_lease, for a caller that has already looked up the key: `found` is the result
 * of lease_find. */
struct lease *fsm_keep_if_live(struct fsm *fsm, struct lease_namespace *ns, struct slice key,
                               struct lease *found);

/* Removes every lease that has expired or was ended by a release_all or purge. */
void fsm_end_all_dead(struct fsm *fsm);

/* fsm_lease_begin creates a lease for a key that has none. fsm_lease_regrant grants a live lease
 * again, to the same owner or to another. Both record the change. */
struct lease *fsm_lease_begin(struct fsm *fsm, const struct op *op, const struct key_item *item,
                              enum change_kind kind);
void fsm_lease_regrant(struct fsm *fsm, struct lease *lease, const struct op *op,
                       const struct key_item *item);

/* --- fsm_keys.c, fsm_sets.c, fsm_admin.c: each executes one operation and fills in its result. */

/* The request leaves room for the tickets with a number less than `number`; 0 ignores all. */
void fsm_apply_keys(struct fsm *fsm, const struct op *op, uint64_t number,
                    struct result *out_result);
void fsm_apply_swap(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_renew_all(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_release_all(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_purge(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_open_origin(struct fsm *fsm, struct result *out_result);
void fsm_apply_settle(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_bootstrap(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_loss(struct fsm *fsm, const struct op *op);
void fsm_apply_restore(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_recover(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_access(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_configure(struct fsm *fsm, const struct op *op);
void fsm_apply_invite(struct fsm *fsm, const struct op *op, struct result *out_result);

/* Describes the lease's holder. The owner's name stays valid for the whole command, even if the
 * command ends that owner's last lease. */
struct holder fsm_holder_of(const struct fsm *fsm, const struct lease *lease);

/* Makes room for `count` elements in fsm->outcomes. */
static inline void fsm_reserve_outcomes(struct fsm *fsm, uint32_t count)
{
    if (count > fsm->outcome_cap) {
        fsm->outcomes = xrealloc(fsm->outcomes, count * sizeof *fsm->outcomes);
        fsm->outcome_cap = count;
    }
}

/* --- fsm_permits.c: decides whether there is room for a request, and grants permits. */

/* Returns the key's semaphore, or NULL, after it has removed the leases and tickets on it that have
 * ended. The semaphore may then be empty. */
struct semaphore *fsm_find_live_semaphore(struct fsm *fsm, struct lease_namespace *ns,
                                          struct slice key);

/* Returns the live lease with the oldest permit on the key, or NULL if there is none. */
const struct lease *fsm_oldest_holder(struct fsm *fsm, struct lease_namespace *ns,
                                      struct slice key);

/* A request that the decision table would grant. */
struct room_request {
    const struct op *op; /* if it is an acquire or names permits, it has one key */
    struct lease_namespace *ns;
    const struct lease *lease; /* the key's live lease, or NULL */
    uint64_t number;           /* the request leaves room for the tickets with a smaller number */
};

/* Returns true, with the outcome FULL or UNAVAILABLE filled in, if the request has no room. */
bool fsm_room_refuses(struct fsm *fsm, const struct room_request *request,
                      struct outcome *out_outcome);

/* Adds the permits of the caller's own `lease` to those that `op` names, each with the larger of
 * its weights, and points op->permits to the result in `out_permits`. Returns false, and leaves
 * `op` as it is, if there are more than PERMITS_MAX. */
bool fsm_merge_permits(const struct lease *lease, struct op *op,
                       struct permit out_permits[PERMITS_MAX]);

/* Returns true if `op` names a permit that the lease lacks, or has with a smaller weight. */
bool fsm_permits_grow(const struct lease *lease, const struct op *op);

/* Replaces the permits of a lease that was just granted by those that the operation names. */
void fsm_grant_permits(struct fsm *fsm, struct lease *lease, const struct op *op);

/* --- fsm_order.c */

/* Returns true if an ordered operation would change a live lease or ticket of its owner that was
 * written after the position that the caller had seen. A position that this log has not reached
 * orders nothing, and is refused too: it may be from before a restore. */
bool fsm_is_overtaken(const struct fsm *fsm, const struct op *op);

/* --- fsm_queue.c: tickets and wake-ups. */

void fsm_apply_acquire(struct fsm *fsm, const struct op *op, struct result *out_result);
void fsm_apply_withdraw(struct fsm *fsm, const struct op *op, struct result *out_result);

/* Returns true if the request names the ticket's keys and weights, in the same order. The limits
 * may differ, so that a waiter keeps its place when its limit is raised. */
bool fsm_ticket_matches(const struct ticket *ticket, const struct op *op);

/* Removes the ticket that expired first. Returns false if none has expired. */
bool fsm_remove_expired_ticket(struct fsm *fsm);

/* Lists the wake-ups of the entry, and frees the semaphores that it has left empty. */
void fsm_wake(struct fsm *fsm);

/* --- fsm_query.c */

/* Returns the cluster time since which a key without a live lease has had no owner. `ns` is NULL if
 * the namespace does not exist. */
uint64_t fsm_unowned_since(const struct fsm *fsm, const struct lease_namespace *ns,
                           struct slice key);

#endif
