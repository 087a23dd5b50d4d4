/* Decides whether a request has room, and grants its permits (docs/protocol.md 1.6).
 *
 * The sums of a semaphore include leases and tickets that have ended but are still stored. So each
 * decision first removes those from the keys that it looks at, and its outcome does not depend on
 * how far the batched removal has come. */
#include "fsm/fsm_state.h"

static void end_dead_holders(struct fsm *fsm, struct semaphore *semaphore);
static bool permit_blocked(struct fsm *fsm, const struct room_request *request,
                           const struct permit *permit, struct blocked *out_blocked);
static bool too_many_permits(const struct fsm *fsm, const struct room_request *request);
static const struct held_permit *held_already(const struct room_request *request, struct slice key);
static void mark_tombstone(struct fsm *fsm, const struct lease *lease, struct slice key);

struct semaphore *fsm_find_live_semaphore(struct fsm *fsm, struct lease_namespace *ns,
                                          struct slice key)
{
    struct semaphore *semaphore = semaphore_find(ns, key);
    if (semaphore == nullptr) {
        return nullptr;
    }
    end_dead_holders(fsm, semaphore);
    for (const struct tally_node *node;
         (node = tally_first_expired(&semaphore->queue, fsm->clock_ms)) != nullptr;) {
        ticket_table_remove(&fsm->tickets, &fsm->semaphores, ticket_place_of(node)->ticket);
    }
    return semaphore;
}

const struct lease *fsm_oldest_holder(struct fsm *fsm, struct lease_namespace *ns, struct slice key)
{
    const struct semaphore *semaphore = fsm_find_live_semaphore(fsm, ns, key);
    const struct tally_node *node =
        semaphore == nullptr ? nullptr : tally_after(&semaphore->holders, 0);
    return node == nullptr ? nullptr : held_permit_of(node)->lease;
}

bool fsm_room_refuses(struct fsm *fsm, const struct room_request *request,
                      struct outcome *out_outcome)
{
    const struct op *op = request->op;
    CHECK(op->key_count == 1 || (op->kind != OP_KIND_ACQUIRE && op->permit_count == 0));
    struct permit whole_key = {.key = op->keys[0].key, .weight = 1, .exclusive = true};
    bool full = op->kind == OP_KIND_ACQUIRE && request->lease == nullptr &&
                permit_blocked(fsm, request, &whole_key, &out_outcome->blocked);
    for (uint32_t i = 0; i < op->permit_count && !full; i++) {
        full = permit_blocked(fsm, request, &op->permits[i], &out_outcome->blocked);
    }
    if (full) {
        out_outcome->kind = OUTCOME_KIND_FULL;
        return true;
    }
    if (too_many_permits(fsm, request)) {
        out_outcome->kind = OUTCOME_KIND_UNAVAILABLE;
        out_outcome->limit = LIMIT_KIND_PERMITS_PER_KEY;
        return true;
    }
    return false;
}

bool fsm_merge_permits(const struct lease *lease, struct op *op,
                       struct permit out_permits[PERMITS_MAX])
{
    CHECK(op->permit_count <= PERMITS_MAX && slice_equal(owner_name(lease->owner), op->owner));
    const struct permit_set *set = lease_permits(lease);
    uint32_t count = op->permit_count;
    memcpy(out_permits, op->permits, count * sizeof *out_permits);
    for (uint32_t i = 0; set != nullptr && i < set->count; i++) {
        struct permit held = held_permit_request(&set->permits[i]);
        uint32_t at = 0;
        while (at < count && !slice_equal(out_permits[at].key, held.key)) {
            at++;
        }
        if (at == PERMITS_MAX) {
            return false;
        }
        if (at == count) {
            out_permits[count++] = held;
        } else if (permit_share(&out_permits[at], 0).weight < set->permits[i].node.own.weight) {
            out_permits[at] = held;
        }
    }
    op->permits = out_permits;
    op->permit_count = count;
    return true;
}

bool fsm_permits_grow(const struct lease *lease, const struct op *op)
{
    for (uint32_t i = 0; i < op->permit_count; i++) {
        const struct held_permit *held = permit_set_find(lease_permits(lease), op->permits[i].key);
        if (held == nullptr || held->node.own.weight < permit_share(&op->permits[i], 0).weight) {
            return true;
        }
    }
    return false;
}

void fsm_grant_permits(struct fsm *fsm, struct lease *lease, const struct op *op)
{
    CHECK(op->permit_count >= 1 && op->permit_count <= PERMITS_MAX);
    struct permit_grant grants[PERMITS_MAX];
    for (uint32_t i = 0; i < op->permit_count; i++) {
        const struct held_permit *held = permit_set_find(lease_permits(lease), op->permits[i].key);
        grants[i] = (struct permit_grant){
            .permit = op->permits[i],
            .number = held != nullptr ? held->node.number : lease->token,
            .since_ms = held != nullptr ? held->since_ms : fsm->clock_ms,
        };
        if (held == nullptr) {
            mark_tombstone(fsm, lease, op->permits[i].key);
        }
    }
    permits_replace(&fsm->semaphores, &fsm->table, lease, grants, op->permit_count);
}

/* Removes the leases with a permit on the key that have ended, oldest permit first. The tally finds
 * the expired ones. Those that a purge or release_all has ended need a search, which is done once
 * for each such operation, and only while its leases await removal. */
static void end_dead_holders(struct fsm *fsm, struct semaphore *semaphore)
{
    const struct tally_node *node;
    uint64_t upto = namespace_last_mark_token(semaphore->ns);
    if (upto > semaphore->searched_upto) {
        semaphore->searched_upto = upto;
        for (node = tally_after(&semaphore->holders, 0); node != nullptr;) {
            struct lease *lease = held_permit_of(node)->lease;
            node = tally_next(node);
            if (fsm_lease_dead(lease, fsm->clock_ms)) {
                fsm_lease_end_dead(fsm, lease);
            }
        }
    }
    while ((node = tally_first_expired(&semaphore->holders, fsm->clock_ms)) != nullptr) {
        fsm_lease_end_dead(fsm, held_permit_of(node)->lease);
    }
}

/* Returns true, with *out_blocked filled in, if the permit does not fit. What the lease already has
 * of that key is not counted twice, and is enough if the request asks for no more. */
static bool permit_blocked(struct fsm *fsm, const struct room_request *request,
                           const struct permit *permit, struct blocked *out_blocked)
{
    struct tally_sum share = permit_share(permit, EXPIRY_NEVER);
    const struct held_permit *held = held_already(request, permit->key);
    uint64_t held_weight = held != nullptr ? held->node.own.weight : 0;
    if (held_weight >= share.weight) {
        return false;
    }
    uint64_t used = fsm_find_live_lease(fsm, request->ns, permit->key) != nullptr ? PERMIT_ALL : 0;
    struct tally_sum older = tally_sum_empty();
    const struct semaphore *semaphore = fsm_find_live_semaphore(fsm, request->ns, permit->key);
    if (semaphore != nullptr) {
        used += tally_total(&semaphore->holders).weight;
        older = tally_before(&semaphore->queue, request->number);
    }
    if (share_fits(used - held_weight, older, share)) {
        return false;
    }
    *out_blocked = (struct blocked){
        .key = permit->key,
        .used = used,
        .limit = min_u64(older.limit, share.limit),
        .waiting = older.count,
    };
    return true;
}

/* Returns true if a new permit would exceed the setting permits_per_key_max. permit_blocked has
 * removed the ended leases from the keys of all new permits. */
static bool too_many_permits(const struct fsm *fsm, const struct room_request *request)
{
    for (uint32_t i = 0; i < request->op->permit_count; i++) {
        struct slice key = request->op->permits[i].key;
        const struct semaphore *semaphore = semaphore_find(request->ns, key);
        if (semaphore != nullptr && held_already(request, key) == nullptr &&
            semaphore->holders.tree.count >= fsm->settings.permits_per_key_max) {
            return true;
        }
    }
    return false;
}

static const struct held_permit *held_already(const struct room_request *request, struct slice key)
{
    return request->lease == nullptr ? nullptr
                                     : permit_set_find(lease_permits(request->lease), key);
}

/* Writes the key's tombstone as if `lease`, which gets a permit on the key, had held and released
 * it. An earlier holder of the key then cannot re-establish its lease under a guard, as though
 * nobody had been inside meanwhile. That holder may have left no tombstone, as after a restore. If
 * there is one, its time stays, so that no grace period restarts. */
static void mark_tombstone(struct fsm *fsm, const struct lease *lease, struct slice key)
{
    struct tombstone_end end = {
        .owner = owner_name(lease->owner),
        .state = LEASE_STATE_OWN,
        .token = lease->token,
        .reason = END_REASON_RELEASED,
        .ended_ms = fsm->clock_ms,
    };
    struct tombstone *tombstone = tombstone_find(lease_namespace(lease), key);
    if (tombstone != nullptr) {
        end.token = max_u64(end.token, tombstone->token);
        end.ended_ms = tombstone->ended_ms;
        tombstone_remove(&fsm->table, tombstone);
    }
    fsm_remember_end(fsm, lease_namespace(lease), key, &end);
}
