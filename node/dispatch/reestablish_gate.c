/* A grant is never removed from the ring. A bucket's chain leads from newer grants to older ones,
 * so a look-up stops at the first that has been applied. A proposal that was dropped counts as
 * under way until a later one is applied, which the renewal that it has made plain will be. */
#include "node/dispatch/reestablish_gate.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"

static bool has_guard(const struct op *op);
static bool is_superseded(const struct reestablish_gate *gate, const struct fsm *fsm,
                          const struct op *op, const struct key_item *item);
static void make_plain(struct op *op, struct gated_command *gated);
static uint64_t owner_hash(const struct op *op);
static bool grant_is_under_way(const struct reestablish_gate *gate, uint64_t hash);
static void add_grant(struct reestablish_gate *gate, uint64_t hash);
static void link_grant(struct reestablish_gate *gate, uint64_t number, uint64_t hash);
static uint64_t continued_since(const struct reestablish_gate *gate, uint64_t token);
static void add_continuation(struct reestablish_gate *gate, uint64_t token, uint64_t since);

void reestablish_gate_init(struct reestablish_gate *gate, size_t cap)
{
    CHECK(cap > 0);
    *gate = (struct reestablish_gate){
        .grants = xcalloc(cap, sizeof *gate->grants),
        .grant_cap = cap,
        .continuations = xcalloc(cap, sizeof *gate->continuations),
        .continuation_cap = cap,
    };
}

void reestablish_gate_deinit(struct reestablish_gate *gate)
{
    free(gate->grants);
    free(gate->continuations);
}

bool reestablish_gate_check(const struct reestablish_gate *gate, const struct fsm *fsm,
                            struct op *op, struct gated_command *gated)
{
    CHECK(gated->keys == NULL);
    if (!op->reestablish || !has_guard(op)) {
        return false;
    }
    gated->checked_index = fsm_index(fsm);
    gated->key_count = op->key_count;
    gated->keys = xcalloc(op->key_count, sizeof *gated->keys);
    uint64_t seed = owner_hash(op);
    bool is_plain = false;
    for (uint32_t i = 0; i < op->key_count; i++) {
        const struct key_item *item = &op->keys[i];
        if (item->has_if_token) {
            gated->keys[i] = (struct gated_key){item->if_token, is_superseded(gate, fsm, op, item)};
            is_plain = is_plain || gated->keys[i].is_superseded ||
                       grant_is_under_way(gate, digest_slice(seed, item->key));
        }
    }
    if (is_plain) {
        make_plain(op, gated);
    }
    return is_plain;
}

void reestablish_gate_proposed(struct reestablish_gate *gate, const struct op *op,
                               struct gated_command *gated)
{
    bool may_grant = op->kind == OP_KIND_TAKE || op->kind == OP_KIND_CLAIM ||
                     op->kind == OP_KIND_ACQUIRE || op->reestablish;
    if (may_grant && !op->redis) { /* the leases of the Redis port leave no tombstone */
        uint64_t seed = owner_hash(op);
        for (uint32_t i = 0; i < op->key_count; i++) {
            add_grant(gate, digest_slice(seed, op->keys[i].key));
        }
    }
    gated->proposed = gate->proposed;
}

void reestablish_gate_applied(struct reestablish_gate *gate, const struct gated_command *gated)
{
    CHECK(gated->proposed <= gate->proposed);
    gate->applied = max_u64(gate->applied, gated->proposed);
}

void reestablish_gate_answer(struct reestablish_gate *gate, struct gated_command *gated,
                             struct result *result)
{
    CHECK(gated->key_count > 0 && gated->outcomes == NULL);
    if (result->kind != OP_KIND_RENEW || result->outcome_count != gated->key_count) {
        return; /* the whole command was refused */
    }
    /* A resent command gets the result of an earlier attempt, which may have been plain. */
    bool may_be_plain = gated->plain_keys != NULL || result->position.index <= gated->checked_index;
    gated->outcomes = xcalloc(gated->key_count, sizeof *gated->outcomes);
    for (uint32_t i = 0; i < gated->key_count; i++) {
        struct outcome outcome = result->outcomes[i];
        const struct gated_key *key = &gated->keys[i];
        if (outcome.kind == OUTCOME_KIND_LAPSED && may_be_plain && !key->is_superseded) {
            outcome.kind = OUTCOME_KIND_UNAVAILABLE;
        } else if (outcome.kind == OUTCOME_KIND_REESTABLISHED && key->if_token != 0) {
            add_continuation(gate, outcome.token, key->if_token);
        }
        gated->outcomes[i] = outcome;
    }
    result->outcomes = gated->outcomes;
}

void reestablish_gate_note_changes(struct reestablish_gate *gate, const struct changes *changes)
{
    for (uint32_t i = 0; i < changes_count(changes); i++) {
        struct change change = changes_get(changes, i);
        if (change.kind == CHANGE_KIND_REGRANTED && change.ended.token != 0) {
            add_continuation(gate, change.token, continued_since(gate, change.ended.token));
        }
    }
}

void gated_command_clear(struct gated_command *gated)
{
    free(gated->keys);
    free(gated->plain_keys);
    free(gated->outcomes);
    *gated = (struct gated_command){0};
}

static bool has_guard(const struct op *op)
{
    for (uint32_t i = 0; i < op->key_count; i++) {
        if (op->keys[i].has_if_token) {
            return true;
        }
    }
    return false;
}

/* The state machine itself refuses the tombstone of a teardown marker or of a released lease. */
static bool is_superseded(const struct reestablish_gate *gate, const struct fsm *fsm,
                          const struct op *op, const struct key_item *item)
{
    struct lease_view lease;
    struct tombstone_view last;
    if (fsm_query_owner(fsm, op->ns, item->key, fsm_clock_ms(fsm), &lease)) {
        last = (struct tombstone_view){
            .owner = lease.owner, .state = lease.state, .token = lease.token};
    } else if (!fsm_query_tombstone(fsm, op->ns, item->key, &last) ||
               last.reason == END_REASON_RELEASED) {
        return false;
    }
    return last.state == LEASE_STATE_OWN && slice_equal(last.owner, op->owner) &&
           continued_since(gate, last.token) > item->if_token;
}

/* Only a re-establishment may carry metadata, an identity or permits. */
static void make_plain(struct op *op, struct gated_command *gated)
{
    gated->plain_keys = xcalloc(op->key_count, sizeof *gated->plain_keys);
    for (uint32_t i = 0; i < op->key_count; i++) {
        gated->plain_keys[i] = (struct key_item){
            .key = op->keys[i].key,
            .has_if_token = op->keys[i].has_if_token,
            .if_token = op->keys[i].if_token,
        };
    }
    op->keys = gated->plain_keys;
    op->reestablish = false;
    op->permits = NULL;
    op->permit_count = 0;
}

static uint64_t owner_hash(const struct op *op)
{
    return digest_slice(digest_slice(0, op->ns), op->owner);
}

static bool grant_is_under_way(const struct reestablish_gate *gate, uint64_t hash)
{
    uint64_t number = gate->grants[hash % gate->grant_cap].latest;
    while (number > gate->applied) {
        const struct grant_slot *slot = &gate->grants[number % gate->grant_cap];
        if (slot->hash == hash) {
            return true;
        }
        number = slot->previous;
    }
    return false;
}

static void add_grant(struct reestablish_gate *gate, uint64_t hash)
{
    if (gate->proposed - gate->applied == gate->grant_cap) {
        struct grant_slot *full = gate->grants;
        size_t full_cap = gate->grant_cap;
        gate->grant_cap *= 2;
        gate->grants = xcalloc(gate->grant_cap, sizeof *gate->grants);
        for (uint64_t number = gate->applied + 1; number <= gate->proposed; number++) {
            link_grant(gate, number, full[number % full_cap].hash);
        }
        free(full);
    }
    link_grant(gate, ++gate->proposed, hash);
}

static void link_grant(struct reestablish_gate *gate, uint64_t number, uint64_t hash)
{
    struct grant_slot *slot = &gate->grants[number % gate->grant_cap];
    struct grant_slot *bucket = &gate->grants[hash % gate->grant_cap];
    slot->hash = hash;
    slot->previous = bucket->latest;
    bucket->latest = number;
}

static uint64_t continued_since(const struct reestablish_gate *gate, uint64_t token)
{
    const struct continuation *known = &gate->continuations[token % gate->continuation_cap];
    return known->token == token ? known->since : token;
}

static void add_continuation(struct reestablish_gate *gate, uint64_t token, uint64_t since)
{
    gate->continuations[token % gate->continuation_cap] =
        (struct continuation){.token = token, .since = min_u64(since, token)};
}
