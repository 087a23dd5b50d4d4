/* Each write is stored under two names, the hashes of its key and of its lock. */
#include "node/dispatch/order/recent_writes.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"

#define SLOT_COUNT 16384u

struct write_slot {
    uint64_t name;   /* of the last write */
    uint64_t source; /* of the last write */
    uint64_t count;
    uint64_t other_name_count;   /* of the last write with any other name */
    uint64_t other_source_count; /* of the last write from any other source */
};

static uint64_t key_name_of(const struct op *op);
static uint64_t lock_name_of(const struct op *op, uint64_t key_name);

void recent_writes_deinit(struct recent_writes *writes)
{
    free(writes->slots);
}

void recent_writes_add(struct recent_writes *writes, const struct op *op, uint64_t source,
                       uint64_t count)
{
    if (writes->slots == NULL) {
        writes->slots = xcalloc(SLOT_COUNT, sizeof *writes->slots);
    }
    uint64_t key_name = key_name_of(op);
    const uint64_t names[] = {key_name, lock_name_of(op, key_name)};
    for (unsigned i = 0; i < 2; i++) {
        struct write_slot *slot = &writes->slots[names[i] % SLOT_COUNT];
        *slot = (struct write_slot){
            .name = names[i],
            .source = source,
            .count = count,
            .other_name_count = slot->name == names[i] ? slot->other_name_count : slot->count,
            .other_source_count = slot->source == source ? slot->other_source_count : slot->count,
        };
    }
}

uint64_t recent_writes_last(const struct recent_writes *writes, const struct op *op,
                            uint64_t except)
{
    if (writes->slots == NULL) {
        return 0;
    }
    bool replaces = op->kind == OP_KIND_TAKE || op->kind == OP_KIND_SWAP;
    uint64_t name = replaces ? key_name_of(op) : lock_name_of(op, key_name_of(op));
    const struct write_slot *slot = &writes->slots[name % SLOT_COUNT];
    return min_u64(slot->name == name ? slot->count : slot->other_name_count,
                   slot->source == except ? slot->other_source_count : slot->count);
}

static uint64_t key_name_of(const struct op *op)
{
    uint64_t ns = hash64(0, op->ns.base, op->ns.len);
    return op->key_count > 0 ? hash64(ns, op->keys[0].key.base, op->keys[0].key.len) : ns;
}

static uint64_t lock_name_of(const struct op *op, uint64_t key_name)
{
    return hash64(key_name, op->owner.base, op->owner.len);
}
