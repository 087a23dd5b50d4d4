/* A hash table with linear probing and a count per slot. A slot whose count has dropped to 0 keeps
 * its hash, so that probe chains stay intact. Growing the table drops such slots, and the table is
 * freed when the last hold ends. */
#include "node/router/barriers.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/hash.h"

#define CAP_FIRST 64u

/* Hash seeds, so that an owner, a namespace and a key with the same bytes get different hashes. */
enum name_kind {
    NAME_KIND_OWNER = 1,
    NAME_KIND_NS = 2,
    NAME_KIND_NS_WHOLE = 3,
    NAME_KIND_KEY = 4,
};

struct hold_slot {
    /* The hash of an owner, namespace or key; 0: this slot was never used. */
    uint64_t hash;
    uint32_t count;
};

static uint64_t name_hash(enum name_kind kind, struct slice ns, struct slice name);
static void each_name(struct hold_set *set, const struct hold *hold,
                      void (*change)(struct hold_set *set, uint64_t hash));
static void set_add(struct hold_set *set, uint64_t hash);
static void set_remove(struct hold_set *set, uint64_t hash);
static bool set_has(const struct hold_set *set, uint64_t hash);
static void set_grow(struct hold_set *set);
static struct hold_slot *slot_of(const struct hold_set *set, uint64_t hash);

void barriers_init(struct barriers *barriers)
{
    *barriers = (struct barriers){0};
}

void barriers_deinit(struct barriers *barriers)
{
    free(barriers->set.slots);
    *barriers = (struct barriers){0};
}

void hold_make(struct hold *hold, const struct op *op)
{
    static const struct slice none = {0};
    CHECK(!hold->made);
    *hold = (struct hold){
        .owner = name_hash(NAME_KIND_OWNER, op->ns, op->owner),
        .ns = name_hash(NAME_KIND_NS, op->ns, none),
        .ns_whole = op->key_count == 0 ? name_hash(NAME_KIND_NS_WHOLE, op->ns, none) : 0,
        .key = op->key_count == 0 ? 0 : name_hash(NAME_KIND_KEY, op->ns, op->keys[0].key),
        .made = true,
    };
    if (op->key_count > 1) {
        hold->more_count = op->key_count - 1;
        hold->more = xcalloc(hold->more_count, sizeof *hold->more);
        for (uint32_t i = 0; i < hold->more_count; i++) {
            hold->more[i] = name_hash(NAME_KIND_KEY, op->ns, op->keys[i + 1].key);
        }
    }
}

void hold_clear(struct hold *hold)
{
    free(hold->more);
    *hold = (struct hold){0};
}

void barriers_add(struct barriers *barriers, const struct hold *hold)
{
    CHECK(hold->made);
    each_name(&barriers->set, hold, set_add);
    barriers->active++;
}

void barriers_remove(struct barriers *barriers, const struct hold *hold)
{
    CHECK(hold->made && barriers->active > 0);
    each_name(&barriers->set, hold, set_remove);
    barriers->active--;
    if (barriers->active == 0) {
        barriers_deinit(barriers);
    }
}

bool barriers_block_owner(const struct barriers *barriers, struct slice ns, struct slice owner)
{
    static const struct slice all = {0}; /* a purge names no owner */
    return barriers->active > 0 &&
           (set_has(&barriers->set, name_hash(NAME_KIND_OWNER, ns, owner)) ||
            set_has(&barriers->set, name_hash(NAME_KIND_OWNER, ns, all)));
}

bool barriers_block_read(const struct barriers *barriers, struct slice ns,
                         const struct key_item *keys, uint32_t key_count)
{
    static const struct slice none = {0};
    if (barriers->active == 0) {
        return false;
    }
    if (key_count == 0) {
        return set_has(&barriers->set, name_hash(NAME_KIND_NS, ns, none));
    }
    if (set_has(&barriers->set, name_hash(NAME_KIND_NS_WHOLE, ns, none))) {
        return true;
    }
    for (uint32_t i = 0; i < key_count; i++) {
        if (set_has(&barriers->set, name_hash(NAME_KIND_KEY, ns, keys[i].key))) {
            return true;
        }
    }
    return false;
}

/* Hashes a name of the given kind within a namespace. Never returns 0, which marks an unused
 * slot. */
static uint64_t name_hash(enum name_kind kind, struct slice ns, struct slice name)
{
    uint64_t hash = hash64(hash64((uint64_t)kind, ns.base, ns.len), name.base, name.len);
    return hash == 0 ? 1 : hash;
}

static void each_name(struct hold_set *set, const struct hold *hold,
                      void (*change)(struct hold_set *set, uint64_t hash))
{
    change(set, hold->owner);
    change(set, hold->ns);
    if (hold->ns_whole != 0) {
        change(set, hold->ns_whole);
    }
    if (hold->key != 0) {
        change(set, hold->key);
    }
    for (uint32_t i = 0; i < hold->more_count; i++) {
        change(set, hold->more[i]);
    }
}

static void set_add(struct hold_set *set, uint64_t hash)
{
    if (set->used >= set->cap / 2) {
        set_grow(set);
    }
    struct hold_slot *slot = slot_of(set, hash);
    if (slot->hash == 0) {
        slot->hash = hash;
        set->used++;
    }
    slot->count++;
}

static void set_remove(struct hold_set *set, uint64_t hash)
{
    struct hold_slot *slot = slot_of(set, hash);
    CHECK(slot->hash == hash && slot->count > 0);
    slot->count--;
}

static bool set_has(const struct hold_set *set, uint64_t hash)
{
    if (set->cap == 0) {
        return false;
    }
    const struct hold_slot *slot = slot_of(set, hash);
    return slot->hash == hash && slot->count > 0;
}

/* Rebuilds the table without the slots whose count is 0, doubling its size until it is less than a
 * quarter full. */
static void set_grow(struct hold_set *set)
{
    struct hold_set old = *set;
    uint32_t counted = 0;
    for (uint32_t i = 0; i < old.cap; i++) {
        counted += old.slots[i].count > 0 ? 1 : 0;
    }
    uint32_t cap = old.cap == 0 ? CAP_FIRST : old.cap;
    while (counted >= cap / 4) {
        cap *= 2;
    }
    *set = (struct hold_set){.slots = calloc(cap, sizeof *set->slots), .cap = cap};
    CHECK(set->slots != nullptr);
    for (uint32_t i = 0; i < old.cap; i++) {
        if (old.slots[i].count > 0) {
            *slot_of(set, old.slots[i].hash) = old.slots[i];
            set->used++;
        }
    }
    free(old.slots);
}

/* Returns the slot that holds `hash`, or the unused slot where it would go. The search ends because
 * at most half of the slots are used. */
static struct hold_slot *slot_of(const struct hold_set *set, uint64_t hash)
{
    uint32_t at = (uint32_t)hash & (set->cap - 1);
    while (set->slots[at].hash != 0 && set->slots[at].hash != hash) {
        at = (at + 1) & (set->cap - 1);
    }
    return &set->slots[at];
}
