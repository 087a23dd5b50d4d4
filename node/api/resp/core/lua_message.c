/* A message is a head, then the key's name, its value, and the body. Both ends run on one machine,
 * so numbers are in its byte order. */
#include "node/api/resp/core/lua_message.h"

/* The version of the messages between the node and its Lua process. Raise it when they change:
 * after an upgrade, a running node may start a newer program. */
#define FORMAT 1u

enum flag {
    FLAG_RESP3 = 1 << 0,
    FLAG_BOUND = 1 << 1,
    FLAG_EXISTS = 1 << 2,
    FLAG_HAS_TTL = 1 << 3,
    FLAG_WRITTEN = 1 << 4,
    FLAG_REPLACED = 1 << 5,
    FLAG_TTL_SET = 1 << 6,
    FLAG_TTL_READ = 1 << 7,
    FLAG_OVERFLOWN = 1 << 8,
};

#define DATABASE_SHIFT 24u /* The top byte of the flags has the database. */

struct message_head {
    uint32_t format;
    uint32_t kind;
    uint32_t flags;
    uint32_t name_len;
    uint32_t value_len;
    uint32_t body_len;
    uint64_t seed;
    uint64_t unix_ms;
    int64_t ttl_ms;
};
static_assert(sizeof(struct message_head) == 48, "padding would carry the node's memory along");

static uint32_t flag_if(bool condition, enum flag flag)
{
    return condition ? (uint32_t)flag : 0;
}

void lua_message_encode(const struct lua_message *message, struct buf *out)
{
    const struct string_key *key = &message->key;
    const struct message_head head = {
        .format = FORMAT,
        .kind = message->kind,
        .flags = flag_if(message->resp3, FLAG_RESP3) | flag_if(message->bound, FLAG_BOUND) |
                 flag_if(key->exists, FLAG_EXISTS) | flag_if(key->has_ttl, FLAG_HAS_TTL) |
                 flag_if(key->written, FLAG_WRITTEN) | flag_if(key->replaced, FLAG_REPLACED) |
                 flag_if(key->ttl_set, FLAG_TTL_SET) | flag_if(key->ttl_read, FLAG_TTL_READ) |
                 flag_if(key->overflown, FLAG_OVERFLOWN) |
                 (uint32_t)message->database << DATABASE_SHIFT,
        .name_len = (uint32_t)message->name.len,
        .value_len = key->value_len,
        .body_len = (uint32_t)message->body.len,
        .seed = message->seed,
        .unix_ms = key->unix_ms,
        .ttl_ms = key->ttl_ms,
    };
    buf_append(out, &head, sizeof head);
    buf_append(out, message->name.base, message->name.len);
    buf_append(out, key->value, key->value_len);
    buf_append(out, message->body.base, message->body.len);
}

enum resp_verdict lua_message_decode(struct slice bytes, struct lua_message *out_message,
                                     size_t *out_len)
{
    struct message_head head;
    if (bytes.len < sizeof head) {
        return RESP_VERDICT_MORE;
    }
    memcpy(&head, bytes.base, sizeof head);
    uint64_t len = (uint64_t)sizeof head + head.name_len + head.value_len + head.body_len;
    if (head.format != FORMAT || head.kind >= LUA_KIND_LATE || head.name_len > KEY_LEN_MAX ||
        head.value_len > META_LEN_MAX || len > LUA_MESSAGE_LEN_MAX || head.ttl_ms < 0) {
        return RESP_VERDICT_MALFORMED;
    }
    if (bytes.len < len) {
        return RESP_VERDICT_MORE;
    }
    const uint8_t *value = bytes.base + sizeof head + head.name_len;
    *out_message = (struct lua_message){
        .kind = (enum lua_kind)head.kind,
        .resp3 = (head.flags & FLAG_RESP3) != 0,
        .bound = (head.flags & FLAG_BOUND) != 0,
        .database = (uint8_t)(head.flags >> DATABASE_SHIFT),
        .seed = head.seed,
        .name = slice_from(bytes.base + sizeof head, head.name_len),
        .key = {.unix_ms = head.unix_ms,
                .exists = (head.flags & FLAG_EXISTS) != 0,
                .has_ttl = (head.flags & FLAG_HAS_TTL) != 0,
                .ttl_ms = head.ttl_ms,
                .value_len = head.value_len,
                .written = (head.flags & FLAG_WRITTEN) != 0,
                .replaced = (head.flags & FLAG_REPLACED) != 0,
                .ttl_set = (head.flags & FLAG_TTL_SET) != 0,
                .ttl_read = (head.flags & FLAG_TTL_READ) != 0,
                .overflown = (head.flags & FLAG_OVERFLOWN) != 0},
        .body = slice_from(value + head.value_len, head.body_len),
    };
    memcpy(out_message->key.value, value, head.value_len);
    *out_len = (size_t)len;
    return RESP_VERDICT_WHOLE;
}
