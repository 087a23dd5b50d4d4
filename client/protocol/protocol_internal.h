/* What the files of the local API's codec share: the decoder's memory, the layout of a message, and
 * helpers that write MessagePack maps. Only the files in client/protocol include it. */
#ifndef CLIENT_PROTOCOL_PROTOCOL_INTERNAL_H_
#define CLIENT_PROTOCOL_PROTOCOL_INTERNAL_H_

#include "client/protocol/protocol.h"
#include "fsm/base/mp_codec.h"

struct msgpack_object;
struct msgpack_packer;
struct msgpack_zone;

/* The types of message, which MessagePack-RPC sends as a message's first element. */
#define PROTO_TYPE_REQUEST      0u
#define PROTO_TYPE_REPLY        1u
#define PROTO_TYPE_NOTIFICATION 2u
#define PROTO_CHANGES           "changes"

/* The most parameters in one request. */
#define PROTO_PARAMS_MAX 64u
/* The most MessagePack objects in one request. A key is a map of four pairs, and a newer client may
 * send twice as many. The second term leaves room for the parameters. */
#define PROTO_REQUEST_ITEMS_MAX (KEYS_MAX * 16u + 4u * PROTO_PARAMS_MAX)
/* The most MessagePack objects in one reply. A key's outcome is a map of ten pairs, with a holder
 * of four pairs inside. The second term leaves room for metrics and members. */
#define PROTO_REPLY_ITEMS_MAX (KEYS_MAX * 32u + 65536u)

/* An error reply may name the offending argument. The client truncates that name to this many
 * bytes. */
#define PROTO_FIELD_LEN_MAX 64u
/* An error reply may state the broken rule. The client truncates that text to this many bytes. */
#define PROTO_RULE_LEN_MAX 192u

/* The decoder's memory. It owns the arrays, which grow to fit the largest message and are
 * reused. */
struct proto_decoder {
    struct msgpack_zone *zone;
    struct key_item *items;
    struct keyed_outcome *outcomes;
    struct departure *departures;
    struct lease_view *leases;
    struct proto_field *fields;
    struct change *changes;
    struct share_view *shares;
    struct why_row *why;
    struct permit permits[PERMITS_MAX];
    uint32_t item_cap;
    uint32_t outcome_cap;
    uint32_t departure_cap;
    uint32_t lease_cap;
    uint32_t field_cap;
    uint32_t change_cap;
    uint32_t share_cap;
    uint32_t why_cap;
    char field[PROTO_FIELD_LEN_MAX + 1];
    char rule[PROTO_RULE_LEN_MAX + 1];
};

/* Returns `array`, or a larger replacement, with room for `count` elements of `size` bytes, and
 * updates *cap. The old contents may be lost. */
void *proto_reserve(void *array, uint32_t *cap, uint32_t count, size_t size);

/* Parses `bytes`, which must be exactly one MessagePack object with at most `items` nested objects.
 * The result points into `bytes` and into the decoder's zone (msgpack's arena allocator), which is
 * cleared first. Returns NULL if the bytes are malformed. */
const struct msgpack_object *proto_unpack(struct proto_decoder *decoder, struct slice bytes,
                                          uint32_t items, struct msgpack_object *object);

/* Returns true and sets *out_slice if the object is a str or a bin. An empty value gets a non-NULL
 * base, so that it differs from an absent one. */
bool proto_slice_of(const struct msgpack_object *object, struct slice *out_slice);

/* Write a string as a MessagePack str, or opaque bytes as a bin. */
void proto_pack_text(struct msgpack_packer *packer, struct slice text);
void proto_pack_bytes(struct msgpack_packer *packer, struct slice bytes);

/* A MessagePack map that is being written, whose pairs are counted as they are added. It begins
 * with a header of one byte, which proto_map_end() fills in, and widens for more than 15 pairs. */
struct proto_map {
    struct buf *out;
    struct msgpack_packer *packer;
    size_t at; /* offset in `out` of the map's header byte */
    unsigned count;
};
struct proto_map proto_map_begin(struct buf *out, struct msgpack_packer *packer);
void proto_map_end(const struct proto_map *map);

/* Forces inlining, so that the compiler can compute strlen() of a constant name. */
#define PROTO_INLINE [[gnu::always_inline]] static inline

/* Writes one of the protocol's own names as a str. It must be shorter than 32 bytes, so that its
 * header is one byte. */
PROTO_INLINE void proto_pack_word(struct buf *out, const char *word)
{
    size_t len = strlen(word);
    CHECK(len < 32);
    buf_append_u8(out, (uint8_t)(0xa0u | len));
    buf_append(out, word, len);
}

/* Writes the name of the map's next pair. The caller then writes the value. */
PROTO_INLINE void proto_map_name(struct proto_map *map, const char *name)
{
    proto_pack_word(map->out, name);
    map->count++;
}

PROTO_INLINE void proto_map_u64(struct proto_map *map, const char *name, uint64_t value)
{
    proto_map_name(map, name);
    mp_write_u64(map->out, value);
}

PROTO_INLINE void proto_map_word(struct proto_map *map, const char *name, const char *word)
{
    proto_map_name(map, name);
    proto_pack_word(map->out, word);
}

void proto_map_bool(struct proto_map *map, const char *name, bool value);
void proto_map_text(struct proto_map *map, const char *name, struct slice text);

/* Add a pair to the map, unless the slice is absent (its base is NULL). */
void proto_map_optional_text(struct proto_map *map, const char *name, struct slice text);
void proto_map_optional_bytes(struct proto_map *map, const char *name, struct slice bytes);

/* The entries that the MessagePack map of a successful reply can have, in the order in which they
 * are written. */
enum reply_slot {
    REPLY_SLOT_INDEX,
    REPLY_SLOT_PLACE,
    REPLY_SLOT_CLOCK_MS,
    REPLY_SLOT_STALE,
    REPLY_SLOT_WAITED_MS,
    REPLY_SLOT_OUTCOMES,
    REPLY_SLOT_COUNT,
    REPLY_SLOT_SET_VERSION,
    REPLY_SLOT_LIST_AGAIN,
    REPLY_SLOT_DEPARTURES,
    REPLY_SLOT_LEASES,
    REPLY_SLOT_MORE,
    REPLY_SLOT_FIELDS,
    REPLY_SLOT_MEMBERS,
    REPLY_SLOT_INVITES,
    REPLY_SLOT_NAMESPACES,
    REPLY_SLOT_POLICY,
    REPLY_SLOT_QUEUES,
    REPLY_SLOT_DATA,
    REPLY_SLOT_NOTES,
    REPLY_SLOT_NAMES,
};

/* Returns true if a successful reply to `method` must contain the map entry `slot`. */
bool proto_reply_requires(enum proto_method method, enum reply_slot slot);

/* --- description.c */

/* Adds the pair `name` with an array of permits to the map. */
void proto_map_permits(struct proto_map *map, const char *name, const struct permit *permits,
                       uint32_t count);

/* Write and read the entries that only a reply to `describe` has. Reading takes the reply's whole
 * map, needs reply->clock_ms, and returns false if the entries are malformed. */
void proto_map_description(struct proto_map *map, const struct proto_reply *reply);
bool proto_description_read(struct proto_decoder *decoder, const struct msgpack_object *object,
                            struct proto_reply *reply);

/* --- why_row.c: likewise for the arrays of reply->why. */
void proto_map_why(struct proto_map *map, const struct proto_reply *reply);
bool proto_why_read(struct proto_decoder *decoder, const struct msgpack_object *object,
                    struct proto_reply *reply);

#endif
