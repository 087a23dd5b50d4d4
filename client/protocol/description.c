/* Encodes and decodes what a reply to `describe` has besides the key's lease: its permits, holders
 * and waiters. */
#include <msgpack.h>

#include "client/protocol/slots.h"

enum description_slot {
    DESCRIPTION_SLOT_PERMITS,
    DESCRIPTION_SLOT_USED,
    DESCRIPTION_SLOT_HOLDING,
    DESCRIPTION_SLOT_WAITING,
    DESCRIPTION_SLOT_HOLDERS,
    DESCRIPTION_SLOT_WAITERS,
    DESCRIPTION_SLOT_RESUME,
    DESCRIPTION_SLOT_NAMES,
};
static const char *const description_names[DESCRIPTION_SLOT_NAMES] = {
    "permits", "used", "holding", "waiting", "holders", "waiters", "resume",
};

/* The names in the map of a holder or a waiter. A permit has some of them. */
enum share_slot {
    SHARE_SLOT_KEY,
    SHARE_SLOT_OWNER,
    SHARE_SLOT_STATE,
    SHARE_SLOT_TOKEN,
    SHARE_SLOT_TICKET,
    SHARE_SLOT_BLOCKED_KEY,
    SHARE_SLOT_WEIGHT,
    SHARE_SLOT_EXCLUSIVE,
    SHARE_SLOT_LIMIT,
    SHARE_SLOT_SINCE_MS,
    SHARE_SLOT_MS_LEFT,
    SHARE_SLOT_NAMES,
};
static const char *const share_names[SHARE_SLOT_NAMES] = {
    "key",    "owner",     "state", "token",    "ticket",  "blocked_key",
    "weight", "exclusive", "limit", "since_ms", "ms_left",
};

static void pack_shares(struct proto_map *map, const struct proto_reply *reply, bool waiting);
static void pack_share(const struct proto_map *outer, const struct share_view *share,
                       uint64_t clock_ms);
static bool own_permit_read(const msgpack_object *object, struct permit *permit);
static bool share_read(const msgpack_object *object, bool waiting, uint64_t clock_ms,
                       struct share_view *share);

void proto_map_permits(struct proto_map *map, const char *name, const struct permit *permits,
                       uint32_t count)
{
    proto_map_name(map, name);
    (void)msgpack_pack_array(map->packer, count);
    for (uint32_t i = 0; i < count; i++) {
        struct proto_map one = proto_map_begin(map->out, map->packer);
        proto_map_text(&one, "key", permits[i].key);
        if (!permits[i].exclusive || permits[i].weight != 1) {
            proto_map_u64(&one, "weight", permits[i].weight);
        }
        if (permits[i].limit != 0) {
            proto_map_u64(&one, "limit", permits[i].limit);
        }
        if (permits[i].exclusive) {
            proto_map_bool(&one, "exclusive", true);
        }
        proto_map_end(&one);
    }
}

void proto_map_description(struct proto_map *map, const struct proto_reply *reply)
{
    const struct proto_description *description = &reply->description;
    proto_map_permits(map, "permits", description->permits, description->permit_count);
    proto_map_u64(map, "used", description->used);
    proto_map_u64(map, "holding", description->holding);
    proto_map_u64(map, "waiting", description->waiting);
    pack_shares(map, reply, false);
    pack_shares(map, reply, true);
    proto_map_optional_bytes(map, "resume", description->resume);
}

bool proto_description_read(struct proto_decoder *decoder, const msgpack_object *object,
                            struct proto_reply *reply)
{
    struct slots slots = slots_of(object, description_names, DESCRIPTION_SLOT_NAMES);
    struct proto_description *description = &reply->description;
    description->used = slot_u64(&slots, DESCRIPTION_SLOT_USED);
    description->holding = slot_u64(&slots, DESCRIPTION_SLOT_HOLDING);
    description->waiting = slot_u64(&slots, DESCRIPTION_SLOT_WAITING);
    description->resume = slot_slice(&slots, DESCRIPTION_SLOT_RESUME);
    const msgpack_object_array *permits = slot_array(&slots, DESCRIPTION_SLOT_PERMITS);
    const msgpack_object_array *holders = slot_array(&slots, DESCRIPTION_SLOT_HOLDERS);
    const msgpack_object_array *waiters = slot_array(&slots, DESCRIPTION_SLOT_WAITERS);
    if (slots.failed || permits == nullptr || permits->size > PERMITS_MAX || holders == nullptr ||
        waiters == nullptr || holders->size + waiters->size > LIST_PAGE_MAX) {
        return false;
    }
    description->permits = decoder->permits;
    description->permit_count = permits->size;
    description->share_count = holders->size + waiters->size;
    decoder->shares = proto_reserve(decoder->shares, &decoder->share_cap, description->share_count,
                                    sizeof *decoder->shares);
    description->shares = decoder->shares;
    bool fine = true;
    for (uint32_t i = 0; fine && i < permits->size; i++) {
        fine = own_permit_read(&permits->ptr[i], &decoder->permits[i]);
    }
    for (uint32_t i = 0; fine && i < description->share_count; i++) {
        bool waiting = i >= holders->size;
        fine = share_read(waiting ? &waiters->ptr[i - holders->size] : &holders->ptr[i], waiting,
                          reply->clock_ms, &decoder->shares[i]);
    }
    return fine;
}

/* Writes the page's tickets as `waiters`, or its permits as `holders`. */
static void pack_shares(struct proto_map *map, const struct proto_reply *reply, bool waiting)
{
    const struct proto_description *description = &reply->description;
    uint32_t count = 0;
    for (uint32_t i = 0; i < description->share_count; i++) {
        count += description->shares[i].waiting == waiting ? 1 : 0;
    }
    proto_map_name(map, waiting ? "waiters" : "holders");
    (void)msgpack_pack_array(map->packer, count);
    for (uint32_t i = 0; i < description->share_count; i++) {
        if (description->shares[i].waiting == waiting) {
            pack_share(map, &description->shares[i], reply->clock_ms);
        }
    }
}

static void pack_share(const struct proto_map *outer, const struct share_view *share,
                       uint64_t clock_ms)
{
    struct proto_map map = proto_map_begin(outer->out, outer->packer);
    proto_map_text(&map, "key", share->key);
    proto_map_text(&map, "owner", share->owner);
    if (share->waiting) {
        proto_map_u64(&map, "ticket", share->number);
        proto_map_optional_text(&map, "blocked_key", share->blocked_key);
    } else {
        proto_map_word(&map, "state", lease_state_name(share->state));
        proto_map_u64(&map, "token", share->token);
    }
    if (share->weight == PERMIT_ALL) {
        proto_map_bool(&map, "exclusive", true);
    } else {
        proto_map_u64(&map, "weight", share->weight);
    }
    if (share->limit != PERMIT_ALL) {
        proto_map_u64(&map, "limit", share->limit);
    }
    proto_map_u64(&map, "since_ms", share->since_ms);
    proto_map_u64(&map, "ms_left", sub_or_zero_u64(share->expiry_ms, clock_ms));
    proto_map_end(&map);
}

static bool own_permit_read(const msgpack_object *object, struct permit *permit)
{
    struct slots slots = slots_of(object, share_names, SHARE_SLOT_NAMES);
    permit->key = slot_slice(&slots, SHARE_SLOT_KEY);
    permit->weight = slot_u64_or(&slots, SHARE_SLOT_WEIGHT, 1);
    permit->limit = slot_u64_or(&slots, SHARE_SLOT_LIMIT, 0);
    permit->exclusive = slot_bool(&slots, SHARE_SLOT_EXCLUSIVE);
    return !slots.failed && permit->key.base != nullptr;
}

static bool share_read(const msgpack_object *object, bool waiting, uint64_t clock_ms,
                       struct share_view *share)
{
    struct slots slots = slots_of(object, share_names, SHARE_SLOT_NAMES);
    *share = (struct share_view){.waiting = waiting};
    share->key = slot_slice(&slots, SHARE_SLOT_KEY);
    share->owner = slot_slice(&slots, SHARE_SLOT_OWNER);
    bool known = true;
    if (waiting) {
        share->number = slot_u64(&slots, SHARE_SLOT_TICKET);
        share->blocked_key = slot_slice(&slots, SHARE_SLOT_BLOCKED_KEY);
    } else {
        known = lease_state_of(slot_slice(&slots, SHARE_SLOT_STATE), &share->state);
        share->token = slot_u64(&slots, SHARE_SLOT_TOKEN);
    }
    bool exclusive = slot_bool(&slots, SHARE_SLOT_EXCLUSIVE);
    share->weight = exclusive ? PERMIT_ALL : slot_u64(&slots, SHARE_SLOT_WEIGHT);
    share->limit = slot_u64_or(&slots, SHARE_SLOT_LIMIT, PERMIT_ALL);
    share->since_ms = slot_u64(&slots, SHARE_SLOT_SINCE_MS);
    uint64_t ms_left = slot_u64(&slots, SHARE_SLOT_MS_LEFT);
    return known && !slots.failed && share->key.base != nullptr && share->owner.base != nullptr &&
           add_u64(clock_ms, ms_left, &share->expiry_ms);
}
