/* A sorted array of pointers: a node has few peers, and the pointers stay valid while other peers
 * are added and removed. */
#include "node/net/link/targets.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

static unsigned place_of(const struct link_targets *targets, uint64_t id);
static void set_address(struct link_target *target, const struct address *address);
static struct link_target *create(uint64_t id, const struct address *address, uint64_t now_ns);

void link_targets_init(struct link_targets *targets)
{
    *targets = (struct link_targets){0};
}

void link_targets_deinit(struct link_targets *targets)
{
    for (unsigned i = 0; i < targets->peer_count; i++) {
        free(targets->peers[i]);
    }
    for (unsigned i = 0; i < targets->seed_count; i++) {
        free(targets->seeds[i]);
    }
}

struct link_target *link_targets_find(const struct link_targets *targets, uint64_t id)
{
    unsigned idx = place_of(targets, id);
    bool found = idx < targets->peer_count && targets->peers[idx]->id == id;
    return found ? targets->peers[idx] : nullptr;
}

struct link_target *link_targets_put(struct link_targets *targets, uint64_t id,
                                     const struct address *address, uint64_t now_ns)
{
    CHECK(id != 0);
    unsigned idx = place_of(targets, id);
    if (idx < targets->peer_count && targets->peers[idx]->id == id) {
        struct link_target *known = targets->peers[idx];
        if (!address_equal(&known->address, address)) {
            set_address(known, address);
            known->failures = 0;
            known->dial_at_ns = now_ns;
        }
        return known;
    }
    if (targets->peer_count == LINK_TARGETS_MAX) {
        return nullptr;
    }
    memmove(&targets->peers[idx + 1], &targets->peers[idx],
            (targets->peer_count - idx) * sizeof targets->peers[0]);
    targets->peers[idx] = create(id, address, now_ns);
    targets->peer_count++;
    return targets->peers[idx];
}

void link_targets_put_seed(struct link_targets *targets, const struct address *address, bool once,
                           uint64_t now_ns)
{
    for (unsigned i = 0; i < targets->seed_count; i++) {
        if (address_equal(&targets->seeds[i]->address, address)) {
            targets->seeds[i]->once = targets->seeds[i]->once && once;
            return;
        }
    }
    for (unsigned i = 0; i < targets->peer_count; i++) {
        const struct link_target *peer = targets->peers[i];
        bool dialled = peer->need != LINK_NEED_NONE || peer->up != nullptr;
        if (address_equal(&peer->address, address) && (dialled || once)) {
            return;
        }
    }
    if (targets->seed_count < LINK_SEEDS_MAX) {
        struct link_target *seed = create(0, address, now_ns);
        seed->once = once;
        targets->seeds[targets->seed_count++] = seed;
    }
}

void link_targets_forget_tried(struct link_targets *targets, uint64_t now_ns)
{
    for (unsigned i = targets->seed_count; i > 0; i--) {
        struct link_target *seed = targets->seeds[i - 1];
        if (seed->once && seed->failures > 0 && seed->dial == nullptr &&
            seed->dial_at_ns <= now_ns) {
            link_targets_drop(targets, seed);
        }
    }
}

void link_targets_drop(struct link_targets *targets, struct link_target *target)
{
    struct link_target **all = target->id != 0 ? targets->peers : targets->seeds;
    unsigned *count = target->id != 0 ? &targets->peer_count : &targets->seed_count;
    unsigned idx = 0;
    while (idx < *count && all[idx] != target) {
        idx++;
    }
    CHECK(idx < *count);
    (*count)--;
    memmove(&all[idx], &all[idx + 1], (*count - idx) * sizeof all[0]);
    free(target);
}

bool link_targets_taken(const struct link_targets *targets, const struct link_target *target)
{
    for (unsigned i = 0; i < targets->peer_count; i++) {
        const struct link_target *other = targets->peers[i];
        if (other != target && other->up != nullptr &&
            address_equal(&other->address, &target->address)) {
            return true;
        }
    }
    return false;
}

void link_target_found(struct link_target *target, const struct address *at)
{
    if (address_equal(&target->address, at)) {
        target->reached = true;
        target->failures = 0;
    }
}

void link_target_failed(struct link_target *target, bool refused, struct rng *rng, uint64_t now_ns)
{
    uint64_t most_ms = target->up != nullptr ? LINK_RETRY_MS_LINKED : LINK_RETRY_MS_MAX;
    uint64_t wait_ms = LINK_RETRY_MS_FIRST;
    for (unsigned i = 0; i < target->failures && wait_ms < most_ms; i++) {
        wait_ms *= 2;
    }
    wait_ms = min_u64(wait_ms, most_ms);
    wait_ms = refused ? max_u64(wait_ms, LINK_RETRY_MS_REFUSED) : wait_ms;
    uint64_t half_ns = ms_to_ns(wait_ms) / 2;
    target->dial_at_ns = now_ns + half_ns + rng_below(rng, half_ns + 1);
    target->failures++;
}

/* Returns the index of the peer with this id, or the index at which to insert it. */
static unsigned place_of(const struct link_targets *targets, uint64_t id)
{
    unsigned low = 0;
    unsigned high = targets->peer_count;
    while (low < high) {
        unsigned middle = low + (high - low) / 2;
        if (targets->peers[middle]->id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static struct link_target *create(uint64_t id, const struct address *address, uint64_t now_ns)
{
    struct link_target *target = xcalloc(1, sizeof *target);
    target->id = id;
    target->need = LINK_NEED_FULL;
    target->dial_at_ns = now_ns;
    set_address(target, address);
    return target;
}

static void set_address(struct link_target *target, const struct address *address)
{
    target->address = *address;
    target->reached = false;
    address_format(address, target->text);
}
