/* Reads the values of a decoded MessagePack map by their names, for the decoders of replies. The
 * functions are inline because a reply may have 10,000 maps. */
#ifndef CLIENT_PROTOCOL_SLOTS_H_
#define CLIENT_PROTOCOL_SLOTS_H_

#include <msgpack.h>

#include "client/protocol/protocol_internal.h"

#define SLOTS_MAX 20u

/* The values of a decoded MessagePack map, with one slot for each name that the decoder knows.
 * Reading a value of the wrong type, or a missing required one, sets the flag `failed`. */
struct slots {
    const msgpack_object *values[SLOTS_MAX];
    bool failed;
};

/* Returns the values of the map `object`, with the value of names[i] in slot i. Unknown names are
 * ignored. A known name that appears twice sets the result's flag `failed`. */
static inline struct slots slots_of(const msgpack_object *object, const char *const *names,
                                    size_t count)
{
    struct slots slots = {.failed = object == nullptr || object->type != MSGPACK_OBJECT_MAP};
    size_t next = 0;
    for (uint32_t i = 0; !slots.failed && i < object->via.map.size; i++) {
        struct slice name;
        if (!proto_slice_of(&object->via.map.ptr[i].key, &name)) {
            slots.failed = true;
            break;
        }
        for (size_t tried = 0; tried < count; tried++) {
            size_t slot = next + tried < count ? next + tried : next + tried - count;
            if (name.len == 0 || name.base[0] != (uint8_t)names[slot][0] ||
                !slice_equal(name, slice_text(names[slot]))) {
                continue;
            }
            slots.failed = slots.values[slot] != nullptr;
            slots.values[slot] = &object->via.map.ptr[i].val;
            next = slot + 1;
            break;
        }
    }
    return slots;
}

static inline uint64_t slot_u64(struct slots *slots, size_t slot)
{
    const msgpack_object *object = slots->values[slot];
    if (object == nullptr || object->type != MSGPACK_OBJECT_POSITIVE_INTEGER) {
        slots->failed = true;
        return 0;
    }
    return object->via.u64;
}

static inline uint64_t slot_u64_or(struct slots *slots, size_t slot, uint64_t absent)
{
    return slots->values[slot] == nullptr ? absent : slot_u64(slots, slot);
}

/* Returns the boolean in `slot`, or false if it is missing. */
static inline bool slot_bool(struct slots *slots, size_t slot)
{
    const msgpack_object *object = slots->values[slot];
    if (object == nullptr) {
        return false;
    }
    if (object->type != MSGPACK_OBJECT_BOOLEAN) {
        slots->failed = true;
        return false;
    }
    return object->via.boolean;
}

/* Returns the string or bytes in `slot`, or an absent slice if it is missing. */
static inline struct slice slot_slice(struct slots *slots, size_t slot)
{
    struct slice slice = {0};
    const msgpack_object *object = slots->values[slot];
    if (object != nullptr && !proto_slice_of(object, &slice)) {
        slots->failed = true;
    }
    return slice;
}

/* Returns the array in `slot`, or NULL if it is missing. */
static inline const msgpack_object_array *slot_array(struct slots *slots, size_t slot)
{
    const msgpack_object *object = slots->values[slot];
    if (object != nullptr && object->type != MSGPACK_OBJECT_ARRAY) {
        slots->failed = true;
        return nullptr;
    }
    return object == nullptr ? nullptr : &object->via.array;
}

#endif
