/* Executes swap, the compare-and-set by which the Redis port commits a script or a transaction.
 *
 * The port has read the key and computed what should become of it. The lease must still have the
 * token and the expiry that were read, or still be absent. The value would not be enough: a script
 * may compute from the time left, and a constant value may have been released and set again.
 *
 *   metadata   TTL   effect
 *   none       0     ends the lease
 *   none       set   renews the lease, which keeps its token
 *   given      0     replaces the lease by a new one with the same expiry
 *   given      set   creates the lease, or replaces it by a new one */
#include "fsm/fsm_state.h"

static void create(struct fsm *fsm, const struct op *op, struct result *out_result);
static struct outcome change(struct fsm *fsm, const struct op *op, struct lease *lease);

void fsm_apply_swap(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    CHECK(op->key_count == 1);
    const struct key_item *item = &op->keys[0];
    struct lease *lease = fsm_find_live_lease(fsm, namespace_find(&fsm->table, op->ns), item->key);
    if (lease == nullptr && !item->has_if_token) {
        create(fsm, op, out_result);
        return;
    }
    fsm_reserve_outcomes(fsm, 1);
    struct outcome *outcome = fsm->outcomes;
    if (lease == nullptr || !item->has_if_token || lease->token != item->if_token ||
        lease_expiry_ms(lease) != op->if_expiry_ms) {
        *outcome = (struct outcome){.kind = OUTCOME_KIND_LAPSED};
    } else {
        *outcome = change(fsm, op, lease);
    }
    out_result->outcomes = outcome;
    out_result->outcome_count = 1;
}

/* Grants the free key as a claim does, so that the limits on leases apply. */
static void create(struct fsm *fsm, const struct op *op, struct result *out_result)
{
    struct op claim = *op;
    claim.kind = OP_KIND_CLAIM;
    fsm_apply_keys(fsm, &claim, 0, out_result);
}

static struct outcome change(struct fsm *fsm, const struct op *op, struct lease *lease)
{
    bool replaces = op->keys[0].meta.base != nullptr;
    if (!replaces && op->ttl_ms == 0) {
        fsm_lease_end(fsm, lease, END_REASON_RELEASED, fsm->clock_ms);
        return (struct outcome){.kind = OUTCOME_KIND_RELEASED};
    }
    if (replaces && lease->state == LEASE_STATE_DEL) {
        return (struct outcome){.kind = OUTCOME_KIND_TEARDOWN, .holder = fsm_holder_of(fsm, lease)};
    }
    uint64_t expiry_ms =
        op->ttl_ms == 0 ? lease_expiry_ms(lease) : fsm_after_ms(fsm->clock_ms, op->ttl_ms);
    struct op timed = *op;
    timed.ttl_ms = max_u64(expiry_ms - fsm->clock_ms, TTL_MS_MIN);
    if (replaces) {
        fsm_lease_end(fsm, lease, END_REASON_RELEASED, fsm->clock_ms);
        lease = fsm_lease_begin(fsm, &timed, &op->keys[0], CHANGE_KIND_GRANTED);
    }
    lease_extend(&fsm->table, lease, timed.ttl_ms, expiry_ms, fsm_position(fsm));
    return (struct outcome){.kind = replaces ? OUTCOME_KIND_GRANTED : OUTCOME_KIND_RENEWED,
                            .token = lease->token,
                            .expiry_ms = expiry_ms};
}
