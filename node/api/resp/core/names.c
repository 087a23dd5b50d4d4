/* A hash is written in hexadecimal, so that the name is valid text. */
#include "node/api/resp/core/names.h"

#include "fsm/codec/command.h"
#include "node/net/tls/digest.h"

#define HASHED_MARK '#'

/* The most bytes of a key that its hashed name begins with. */
#define PREFIX_LEN_MAX (KEY_LEN_MAX - DIGEST_SHA256_HEX_LEN - 1)

static const char *const namespaces[RESP_DATABASES] = {
    "redis:0", "redis:1", "redis:2",  "redis:3",  "redis:4",  "redis:5",  "redis:6",  "redis:7",
    "redis:8", "redis:9", "redis:10", "redis:11", "redis:12", "redis:13", "redis:14", "redis:15"};

/* Writes the mark and the hash of `bytes` behind the `len` bytes that `name` has already. */
static struct slice append_hash(uint8_t *name, size_t len, struct slice bytes)
{
    name[len] = HASHED_MARK;
    digest_sha256_hex(bytes, (char *)name + len + 1);
    return slice_from(name, len + 1 + DIGEST_SHA256_HEX_LEN);
}

struct slice resp_namespace(uint32_t database)
{
    CHECK(database < RESP_DATABASES);
    return slice_text(namespaces[database]);
}

struct slice resp_key_name(struct slice key, uint8_t out_name[KEY_LEN_MAX])
{
    struct violation violation;
    if (key_validate(key, &violation) == STATUS_OK) {
        memcpy(out_name, key.base, key.len);
        return slice_from(out_name, key.len);
    }
    size_t len = 0;
    for (; len < min_u64(key.len, PREFIX_LEN_MAX) && key.base[len] >= ' ' && key.base[len] <= '~';
         len++) {
        out_name[len] = key.base[len];
    }
    return append_hash(out_name, len, key);
}

struct slice resp_value_owner(struct slice value, uint8_t room[OWNER_LEN_MAX])
{
    struct violation violation;
    bool is_name = owner_validate(value, &violation) == STATUS_OK && value.base[0] != HASHED_MARK;
    return is_name ? value : append_hash(room, 0, value);
}
