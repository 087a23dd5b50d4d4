/* A channel is drawn as late as possible, so that it is dated by the latest committed clock. */
#include "client/rpc/remote/channel_state.h"

#include <sys/random.h>

#include "fsm/base/check.h"
#include "fsm/base/hash.h"

static void add_write(struct unresolved_writes *writes, const struct op *write);
static void add_key(struct unresolved_writes *writes, struct unresolved_key key);
static void add_any_key(struct unresolved_writes *writes, uint64_t ttl_ms);
static bool may_shorten(const struct unresolved_writes *writes, const struct op *renewal);
static uint64_t hash_of(const struct op *op, uint32_t key_idx);

struct client_channel channel_state_use(struct channel_state *state)
{
    struct client_channel *current = &state->current;
    while (current->id == 0) {
        CHECK(getrandom(&current->id, sizeof current->id, 0) == (ssize_t)sizeof current->id);
        current->opened_ms = state->clock_ms;
    }
    return *current;
}

void channel_state_spoil(struct channel_state *state, uint64_t id, const struct op *write)
{
    if (id == 0 || (id != state->current.id && id != state->closing.id)) {
        return; /* it is closed */
    }
    if (write != nullptr) {
        add_write(id == state->current.id ? &state->in_current : &state->in_closing, write);
    }
    if (id == state->closing.id) {
        return;
    }
    state->spoiled = state->closing.id != 0;
    if (!state->spoiled) {
        state->closing = state->current;
        state->in_closing = state->in_current;
        state->current.id = 0;
        state->in_current = (struct unresolved_writes){0};
    }
}

bool channel_state_may_shorten(const struct channel_state *state, const struct op *renewal)
{
    return may_shorten(&state->in_closing, renewal) || may_shorten(&state->in_current, renewal);
}

void channel_state_note_closed(struct channel_state *state, uint64_t id)
{
    if (id == state->closing.id) {
        state->closing.id = 0;
        state->in_closing = (struct unresolved_writes){0};
        channel_state_spoil(state, state->spoiled ? state->current.id : 0, nullptr);
    }
}

/* A release has no TTL, and a teardown ends the lease as well. A write without keys is about all
 * leases of its owner or namespace. */
static void add_write(struct unresolved_writes *writes, const struct op *write)
{
    uint64_t ttl_ms = write->destroy ? 0 : write->ttl_ms;
    if (write->key_count == 0) {
        add_any_key(writes, ttl_ms);
    }
    for (uint32_t i = 0; i < write->key_count; i++) {
        if (writes->has_any_key && writes->any_key_ttl_ms <= ttl_ms) {
            return;
        }
        add_key(writes, (struct unresolved_key){hash_of(write, i), ttl_ms});
    }
}

static void add_key(struct unresolved_writes *writes, struct unresolved_key key)
{
    struct unresolved_key *longest = &key;
    for (unsigned i = 0; i < writes->key_count; i++) {
        struct unresolved_key *known = &writes->keys[i];
        if (known->hash == key.hash) {
            known->ttl_ms = min_u64(known->ttl_ms, key.ttl_ms);
            return;
        }
        longest = known->ttl_ms > longest->ttl_ms ? known : longest;
    }
    if (writes->key_count < UNRESOLVED_KEYS_MAX) {
        writes->keys[writes->key_count++] = key;
    } else {
        add_any_key(writes, longest->ttl_ms);
        *longest = key;
    }
}

static void add_any_key(struct unresolved_writes *writes, uint64_t ttl_ms)
{
    writes->any_key_ttl_ms = writes->has_any_key ? min_u64(writes->any_key_ttl_ms, ttl_ms) : ttl_ms;
    writes->has_any_key = true;
}

static bool may_shorten(const struct unresolved_writes *writes, const struct op *renewal)
{
    bool may = writes->has_any_key && writes->any_key_ttl_ms < renewal->ttl_ms;
    for (unsigned i = 0; i < writes->key_count && !may; i++) {
        if (writes->keys[i].ttl_ms < renewal->ttl_ms) {
            may = renewal->key_count == 0;
            for (uint32_t j = 0; j < renewal->key_count && !may; j++) {
                may = hash_of(renewal, j) == writes->keys[i].hash;
            }
        }
    }
    return may;
}

static uint64_t hash_of(const struct op *op, uint32_t key_idx)
{
    struct slice key = op->keys[key_idx].key;
    uint64_t hash = hash64(hash64(0, op->ns.base, op->ns.len), op->owner.base, op->owner.len);
    return hash64(hash, key.base, key.len);
}
