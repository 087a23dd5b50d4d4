/* Executes take, claim, acquire, renew, heartbeat and release: the decision table of
 * docs/protocol.md, and the precedence of its guards.
 *
 * The keys of a command are decided independently, in order. Refusing a key does not undo earlier
 * ones. */
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/fsm_state.h"

/* The state of a key's lease, and whether the caller (SELF) or another owner (PEER) holds it. */
enum key_state {
    KEY_STATE_ABSENT,
    KEY_STATE_OWN_SELF,
    KEY_STATE_OWN_PEER,
    KEY_STATE_DEL_SELF,
    KEY_STATE_DEL_PEER,
    KEY_STATE_COUNT,
};

enum row {
    ROW_TAKE,
    ROW_CLAIM,
    ROW_DESTROY,
    ROW_RENEW,
    ROW_REESTABLISH,
    ROW_HEARTBEAT,
    ROW_RELEASE,
    ROW_COUNT,
};

enum action {
    ACTION_BEGIN,       /* create a lease for a free key, and answer GRANTED */
    ACTION_REGRANT,     /* grant the key's existing lease to the caller, and answer GRANTED */
    ACTION_REESTABLISH, /* REESTABLISHED: create a lapsed lease again */
    ACTION_EXTEND,      /* RENEWED: extend the caller's lease */
    ACTION_RELEASE,     /* RELEASED: end the caller's lease */
    ACTION_HELD,
    ACTION_TEARDOWN,
    ACTION_LAPSED,
    ACTION_LOST,
    ACTION_NOT_OWNER,
};

/* The action for each operation (row) and state of the key. The columns are: no lease; the caller's
 * lease; another owner's lease; the caller's teardown marker; another owner's teardown marker. */
static const enum action decisions[ROW_COUNT][KEY_STATE_COUNT] = {
    [ROW_TAKE] = {ACTION_BEGIN, ACTION_REGRANT, ACTION_REGRANT, ACTION_TEARDOWN, ACTION_TEARDOWN},
    [ROW_CLAIM] = {ACTION_BEGIN, ACTION_REGRANT, ACTION_HELD, ACTION_TEARDOWN, ACTION_HELD},
    [ROW_DESTROY] = {ACTION_BEGIN, ACTION_REGRANT, ACTION_HELD, ACTION_REGRANT, ACTION_HELD},
    [ROW_RENEW] = {ACTION_LAPSED, ACTION_EXTEND, ACTION_LOST, ACTION_LOST, ACTION_LOST},
    [ROW_REESTABLISH] = {ACTION_REESTABLISH, ACTION_EXTEND, ACTION_LOST, ACTION_LOST, ACTION_LOST},
    [ROW_HEARTBEAT] = {ACTION_LAPSED, ACTION_LOST, ACTION_LOST, ACTION_EXTEND, ACTION_LOST},
    [ROW_RELEASE] = {ACTION_NOT_OWNER, ACTION_RELEASE, ACTION_NOT_OWNER, ACTION_RELEASE,
                     ACTION_NOT_OWNER},
};

/* The state of a command while it processes one of its keys. The namespace and the owner are cached
 * once found, since neither is freed while the command runs. */
struct attempt {
    struct fsm *fsm;
    const struct op *op;
    enum row row;
    uint64_t number;            /* the request leaves room for the tickets with a smaller number */
    struct lease_namespace *ns; /* the command's namespace; NULL if it does not exist yet */
    const struct owner *owner;  /* the calling owner; NULL if it has no record yet */
    const struct key_item *item;
    const uint64_t *hash; /* hash of the current key; NULL if not computed yet */
    struct lease *lease;  /* the current key's live lease, or NULL */
    enum key_state key_state;
    struct outcome *outcome;
};

static bool adds_too_much(struct fsm *fsm, const struct op *op);
static void attempt_key(struct attempt *attempt, const struct key_item *item,
                        struct outcome *out_outcome);
static void regrant_with_all_permits(struct attempt attempt);
static enum row row_of(const struct op *op);
static enum key_state key_state_of(const struct lease *lease, const struct owner *owner);
static bool is_refused(struct attempt *attempt, enum action action);
static bool guard_refuses(struct attempt *attempt);
static bool tombstone_forbids(const struct attempt *attempt);
static bool identity_differs(const struct attempt *attempt);
static bool grace_runs(struct attempt *attempt);
static bool permits_refuse(struct attempt *attempt);
static bool limit_refuses(struct attempt *attempt);
static bool make_room(struct fsm *fsm, struct lease_namespace *ns);
static void carry_out(struct attempt *attempt, enum action action);
static void extend(struct fsm *fsm, struct lease *lease, const struct op *op);
static bool refuse_attempt(struct attempt *attempt, enum outcome_kind kind);
static void answer_granted(struct attempt *attempt, const struct lease *lease, bool held_before);

void fsm_apply_keys(struct fsm *fsm, const struct op *op, uint64_t number,
                    struct result *out_result)
{
    if ((op->adopt && op->grace_ms > fsm->settings.tombstone_retention_ms) ||
        (op->add && adds_too_much(fsm, op))) {
        out_result->status = STATUS_INVALID;
        return;
    }
    fsm_reserve_outcomes(fsm, op->key_count);
    struct attempt attempt = {.fsm = fsm, .op = op, .row = row_of(op), .number = number};
    uint64_t hashes[LEASE_PREFETCH_MAX];
    for (uint32_t i = 0; i < op->key_count; i++) {
        if (i % LEASE_PREFETCH_MAX == 0 && attempt.ns != nullptr) {
            lease_prefetch(attempt.ns, &op->keys[i],
                           (uint32_t)min_u64(op->key_count - i, LEASE_PREFETCH_MAX), hashes);
            attempt.hash = hashes;
        } else if (attempt.hash != nullptr) {
            attempt.hash++;
        }
        attempt_key(&attempt, &op->keys[i], &fsm->outcomes[i]);
    }
    out_result->outcomes = fsm->outcomes;
    out_result->outcome_count = op->key_count;
}

/* Returns true if this renew, which adds its TTL to the expiry, would otherwise succeed but leave
 * the lease with more than TTL_MS_MAX to live. */
static bool adds_too_much(struct fsm *fsm, const struct op *op)
{
    const struct key_item *item = &op->keys[0];
    const struct lease *lease =
        fsm_find_live_lease(fsm, namespace_find(&fsm->table, op->ns), item->key);
    return lease != nullptr && lease->state == LEASE_STATE_OWN &&
           slice_equal(owner_name(lease->owner), op->owner) &&
           (!item->has_if_token || item->if_token == lease->token) &&
           lease_expiry_ms(lease) - fsm->clock_ms + op->ttl_ms > TTL_MS_MAX;
}

static void attempt_key(struct attempt *attempt, const struct key_item *item,
                        struct outcome *out_outcome)
{
    if (attempt->ns == nullptr) {
        attempt->ns = namespace_find(&attempt->fsm->table, attempt->op->ns);
    }
    if (attempt->owner == nullptr && attempt->ns != nullptr) {
        attempt->owner = owner_find(attempt->ns, attempt->op->owner);
    }
    *out_outcome = (struct outcome){0};
    attempt->item = item;
    attempt->outcome = out_outcome;
    if (attempt->hash != nullptr) {
        struct lease *found = lease_find_hashed(attempt->ns, item->key, *attempt->hash);
        attempt->lease = fsm_keep_if_live(attempt->fsm, attempt->ns, item->key, found);
    } else {
        attempt->lease = fsm_find_live_lease(attempt->fsm, attempt->ns, item->key);
    }
    attempt->key_state = key_state_of(attempt->lease, attempt->owner);
    enum action action = decisions[attempt->row][attempt->key_state];
    if (is_refused(attempt, action)) {
        return;
    }
    const struct op *op = attempt->op;
    if (op->may_be_late && op->permit_count > 0 && action == ACTION_REGRANT &&
        attempt->key_state != KEY_STATE_OWN_PEER) {
        regrant_with_all_permits(*attempt);
    } else {
        carry_out(attempt, action);
    }
}

/* Grants the caller's own lease again, with its present permits beside the requested ones. The
 * caller may rely on permits that it asked for after this request. */
static void regrant_with_all_permits(struct attempt attempt)
{
    struct permit permits[PERMITS_MAX];
    struct op op = *attempt.op;
    attempt.op = &op;
    if (fsm_merge_permits(attempt.lease, &op, permits)) {
        carry_out(&attempt, ACTION_REGRANT);
    } else {
        (void)refuse_attempt(&attempt, OUTCOME_KIND_MISMATCH);
    }
}

static enum row row_of(const struct op *op)
{
    if (op->kind == OP_KIND_RENEW) {
        return op->reestablish ? ROW_REESTABLISH : ROW_RENEW;
    }
    if (op->kind == OP_KIND_CLAIM || op->kind == OP_KIND_ACQUIRE) {
        return op->destroy ? ROW_DESTROY : ROW_CLAIM;
    }
    if (op->kind == OP_KIND_TAKE) {
        return ROW_TAKE;
    }
    CHECK(op->kind == OP_KIND_HEARTBEAT || op->kind == OP_KIND_RELEASE);
    return op->kind == OP_KIND_HEARTBEAT ? ROW_HEARTBEAT : ROW_RELEASE;
}

static enum key_state key_state_of(const struct lease *lease, const struct owner *owner)
{
    if (lease == nullptr) {
        return KEY_STATE_ABSENT;
    }
    bool self = lease->owner == owner;
    if (lease->state == LEASE_STATE_OWN) {
        return self ? KEY_STATE_OWN_SELF : KEY_STATE_OWN_PEER;
    }
    return self ? KEY_STATE_DEL_SELF : KEY_STATE_DEL_PEER;
}

/* Returns true, with the outcome filled in, if the action is refused. TEARDOWN and HELD take
 * precedence over STALE, and STALE over the other refusals. */
static bool is_refused(struct attempt *attempt, enum action action)
{
    if (action == ACTION_TEARDOWN) {
        return refuse_attempt(attempt, OUTCOME_KIND_TEARDOWN);
    }
    if (action == ACTION_HELD) {
        return refuse_attempt(attempt, OUTCOME_KIND_HELD);
    }
    if (attempt->item->has_if_token && guard_refuses(attempt)) {
        return true;
    }
    switch (action) {
    case ACTION_LAPSED:
        return refuse_attempt(attempt, OUTCOME_KIND_LAPSED);
    case ACTION_LOST:
        return refuse_attempt(attempt, OUTCOME_KIND_LOST);
    case ACTION_NOT_OWNER:
        return refuse_attempt(attempt, OUTCOME_KIND_NOT_OWNER);
    case ACTION_BEGIN:
        return grace_runs(attempt) || permits_refuse(attempt) || limit_refuses(attempt);
    case ACTION_REESTABLISH:
        return permits_refuse(attempt) || limit_refuses(attempt);
    case ACTION_REGRANT:
        if (identity_differs(attempt)) {
            return refuse_attempt(attempt, OUTCOME_KIND_MISMATCH);
        }
        return attempt->op->permit_count > 0 && permits_refuse(attempt);
    case ACTION_EXTEND:
    case ACTION_RELEASE:
        return false;
    case ACTION_TEARDOWN:
    case ACTION_HELD:
        break;
    }
    CHECK(false);
    return true;
}

/* Returns true, with the outcome filled in, if the caller's `if_token` (the token that it expects
 * the lease to have) refuses the operation. A lease or teardown marker that the caller holds must
 * have that token. If the key has no lease, a claim with destroy is refused, and so is a
 * re-establishment that tombstone_forbids(). */
static bool guard_refuses(struct attempt *attempt)
{
    switch (attempt->key_state) {
    case KEY_STATE_OWN_SELF:
    case KEY_STATE_DEL_SELF:
        return attempt->lease->token != attempt->item->if_token &&
               refuse_attempt(attempt, OUTCOME_KIND_STALE);
    case KEY_STATE_ABSENT:
        if (attempt->row == ROW_DESTROY ||
            (attempt->row == ROW_REESTABLISH && tombstone_forbids(attempt))) {
            return refuse_attempt(attempt, OUTCOME_KIND_LAPSED);
        }
        return false;
    case KEY_STATE_OWN_PEER:
    case KEY_STATE_DEL_PEER:
        return false;
    case KEY_STATE_COUNT:
        break;
    }
    CHECK(false);
    return true;
}

/* Returns true if a renew must not re-create the ended lease whose token the caller gave: since
 * that grant the key was released, torn down by the caller or held by another owner, or such an
 * event may have been forgotten. The record (tombstone) of an older lease forbids nothing, since it
 * shows that the state predates the caller's grant. */
static bool tombstone_forbids(const struct attempt *attempt)
{
    uint64_t if_token = attempt->item->if_token;
    const struct tombstone *tombstone =
        attempt->ns == nullptr ? nullptr : tombstone_find(attempt->ns, attempt->item->key);
    if (tombstone == nullptr) {
        return fsm_forgotten_after(attempt->fsm, if_token);
    }
    if (tombstone->token < if_token) {
        return false;
    }
    if (!slice_equal(tombstone_owner(tombstone), attempt->op->owner)) {
        return true;
    }
    if (tombstone->state == LEASE_STATE_DEL && tombstone->token > if_token) {
        return true;
    }
    return tombstone->reason == END_REASON_RELEASED;
}

static bool identity_differs(const struct attempt *attempt)
{
    struct slice present = lease_identity(attempt->lease);
    struct slice asked = attempt->item->identity;
    if (op_matches_identity_strictly(attempt->op) && asked.base != nullptr &&
        present.base == nullptr) {
        return true;
    }
    return present.base != nullptr && asked.base != nullptr && !slice_equal(present, asked);
}

static bool grace_runs(struct attempt *attempt)
{
    struct fsm *fsm = attempt->fsm;
    if (!attempt->op->adopt) {
        return false;
    }
    fsm_forgotten_refresh(fsm);
    uint64_t since_ms = fsm_unowned_since(fsm, attempt->ns, attempt->item->key);
    uint64_t end_ms = fsm_after_ms(since_ms, attempt->op->grace_ms);
    if (end_ms <= fsm->clock_ms) {
        return false;
    }
    fsm->grace_end_ms = max_u64(fsm->grace_end_ms, end_ms);
    attempt->outcome->grace_ms_left = end_ms - fsm->clock_ms;
    return refuse_attempt(attempt, OUTCOME_KIND_GRACE);
}

/* Returns true, with the outcome filled in, if other leases have permits on the key, or if there is
 * no room for the request. In a namespace without permits and tickets, only a lease on the key of a
 * permit can be in the way. */
static bool permits_refuse(struct attempt *attempt)
{
    struct lease_namespace *ns = attempt->ns;
    if (ns == nullptr || (ns->semaphores.count == 0 && attempt->op->permit_count == 0)) {
        return false;
    }
    const struct lease *holder = attempt->lease == nullptr
                                     ? fsm_oldest_holder(attempt->fsm, ns, attempt->item->key)
                                     : nullptr;
    if (holder != nullptr) {
        attempt->outcome->holder = fsm_holder_of(attempt->fsm, holder);
        return refuse_attempt(attempt, attempt->row == ROW_REESTABLISH ? OUTCOME_KIND_LOST
                                                                       : OUTCOME_KIND_HELD);
    }
    struct room_request request = {
        .op = attempt->op, .ns = ns, .lease = attempt->lease, .number = attempt->number};
    return fsm_room_refuses(attempt->fsm, &request, attempt->outcome);
}

static bool limit_refuses(struct attempt *attempt)
{
    struct fsm *fsm = attempt->fsm;
    const struct policy_record *quota =
        fsm->policy.count == 0 ? nullptr
                               : policy_find(&fsm->policy, POLICY_KIND_QUOTA, attempt->op->ns);
    uint64_t per_namespace =
        quota != nullptr ? quota->number : fsm->settings.leases_per_namespace_max;
    while (lease_table_count(&fsm->table) >= fsm->settings.leases_max) {
        if (!make_room(fsm, nullptr)) {
            attempt->outcome->limit = LIMIT_KIND_LEASES;
            return refuse_attempt(attempt, OUTCOME_KIND_UNAVAILABLE);
        }
    }
    while (per_namespace > 0 && attempt->ns != nullptr &&
           attempt->ns->leases.count >= per_namespace) {
        if (!make_room(fsm, attempt->ns)) {
            attempt->outcome->limit = LIMIT_KIND_LEASES_PER_NAMESPACE;
            return refuse_attempt(attempt, OUTCOME_KIND_UNAVAILABLE);
        }
    }
    return false;
}

/* Removes one lease that has ended but is still stored, from `ns`, or from any namespace if `ns` is
 * NULL, because such leases must not count against a limit. Returns false if there is none. */
static bool make_room(struct fsm *fsm, struct lease_namespace *ns)
{
    struct lease *lease =
        ns == nullptr ? marks_first_lease(&fsm->marks) : namespace_first_marked(ns);
    if (lease == nullptr) {
        lease = ns == nullptr ? lease_table_first_due(&fsm->table) : namespace_first_due(ns);
    }
    if (lease == nullptr || !fsm_lease_dead(lease, fsm->clock_ms)) {
        return false;
    }
    fsm_lease_end_dead(fsm, lease);
    return true;
}

static void carry_out(struct attempt *attempt, enum action action)
{
    struct fsm *fsm = attempt->fsm;
    const struct op *op = attempt->op;
    struct lease *lease = attempt->lease;
    struct outcome *outcome = attempt->outcome;
    switch (action) {
    case ACTION_BEGIN:
        lease = fsm_lease_begin(fsm, op, attempt->item,
                                op->destroy ? CHANGE_KIND_TEARDOWN : CHANGE_KIND_GRANTED);
        answer_granted(attempt, lease, false);
        break;
    case ACTION_REGRANT:
        if (attempt->key_state == KEY_STATE_OWN_PEER) {
            outcome->holder = fsm_holder_of(fsm, lease);
        }
        fsm_lease_regrant(fsm, lease, op, attempt->item);
        answer_granted(attempt, lease, attempt->key_state != KEY_STATE_OWN_PEER);
        break;
    case ACTION_REESTABLISH:
        lease = fsm_lease_begin(fsm, op, attempt->item, CHANGE_KIND_REESTABLISHED);
        outcome->kind = OUTCOME_KIND_REESTABLISHED;
        break;
    case ACTION_EXTEND:
        extend(fsm, lease, op);
        outcome->kind = OUTCOME_KIND_RENEWED;
        break;
    case ACTION_RELEASE:
        fsm_lease_end(fsm, lease, END_REASON_RELEASED, fsm->clock_ms);
        outcome->kind = OUTCOME_KIND_RELEASED;
        return;
    case ACTION_HELD:
    case ACTION_TEARDOWN:
    case ACTION_LAPSED:
    case ACTION_LOST:
    case ACTION_NOT_OWNER:
        CHECK(false);
        return;
    }
    if (op->permit_count > 0 && action != ACTION_EXTEND) {
        fsm_grant_permits(fsm, lease, op);
    }
    outcome->token = lease->token;
    outcome->expiry_ms = lease_expiry_ms(lease);
}

/* Renews a lease. If the operation adds its TTL to the expiry (op->add), the stored TTL becomes the
 * time that the lease then has left, which is what a recovery would give it again. */
static void extend(struct fsm *fsm, struct lease *lease, const struct op *op)
{
    struct lifetime lifetime = fsm_own_lifetime(fsm, lease, op);
    if (op->add) {
        lifetime.expiry_ms = fsm_after_ms(lease_expiry_ms(lease), op->ttl_ms);
        lifetime.ttl_ms = max_u64(lifetime.expiry_ms - fsm->clock_ms, TTL_MS_MIN);
    }
    lease_extend(&fsm->table, lease, lifetime.ttl_ms, lifetime.expiry_ms, fsm_position(fsm));
}

/* Fills in a refusal, with the key's holder if it has one. Always returns true, so that callers can
 * use it in a condition. */
static bool refuse_attempt(struct attempt *attempt, enum outcome_kind kind)
{
    attempt->outcome->kind = kind;
    if (attempt->lease != nullptr) {
        attempt->outcome->holder = fsm_holder_of(attempt->fsm, attempt->lease);
    }
    return true;
}

struct holder fsm_holder_of(const struct fsm *fsm, const struct lease *lease)
{
    return (struct holder){
        .owner = owner_name(lease->owner),
        .state = lease->state,
        .token = lease->token,
        .ms_left = lease_expiry_ms(lease) - fsm->clock_ms,
    };
}

/* Makes the outcome that of a successful grant. A key that the caller did not hold before is stored
 * with the command's result, so that the grant can be revoked if the reply is lost. A grant that is
 * not revocable is not stored. */
static void answer_granted(struct attempt *attempt, const struct lease *lease, bool held_before)
{
    struct fsm *fsm = attempt->fsm;
    attempt->outcome->kind = OUTCOME_KIND_GRANTED;
    attempt->outcome->held_before = held_before;
    if (!held_before && op_grant_is_revocable(attempt->op)) {
        struct origin_grant grant = {.token = lease->token, .key = lease_key(lease)};
        origin_grant_encode(&grant, &fsm->grants);
        fsm->grant_count++;
    }
}
