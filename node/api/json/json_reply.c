/* The reply is encoded as for the socket and then rewritten, so this file knows no method. It
 * writes the text itself, since a tree of jansson for 10,000 outcomes would hold up the loop. */
#include "node/api/json/json_reply.h"

#include <inttypes.h>
#include <msgpack.h>
#include <sodium.h>
#include <stdio.h>

#include "fsm/base/digits.h"
#include "fsm/base/utf8.h"
#include "node/os/json_text.h"

/* An array or a map that is being written. */
struct level {
    const msgpack_object *container;
    uint32_t idx; /* of its next element */
};

static void write_message(struct buf *message, struct buf *out);
static void write_tree(const msgpack_object *root, struct buf *out);
static struct slice write_name(const msgpack_object_kv *pair, struct buf *out);
static void write_plain(struct slice name, const msgpack_object *value, struct buf *out);
static void write_bytes(struct slice name, struct slice bytes, struct buf *out);
static bool needs_base64(struct slice name, struct slice bytes);
static bool is_small_number(struct slice name);
static void write_literal(const char *text, struct buf *out);

unsigned json_reply_status(const struct proto_reply *reply)
{
    static const unsigned of_errors[] = {
        [API_ERROR_INVALID] = 400,
        [API_ERROR_UNAVAILABLE] = 503,
        [API_ERROR_UNKNOWN] = JSON_STATUS_UNKNOWN,
        [API_ERROR_DENIED] = 403,
        [API_ERROR_INCOMPATIBLE] = 501,
        [API_ERROR_INTERNAL] = 500,
    };
    if (reply->status != STATUS_OK) {
        return of_errors[status_api_error(reply->status)];
    }
    uint32_t done_count = 0;
    uint32_t unavailable_count = 0;
    for (uint32_t i = 0; i < reply->outcome_count; i++) {
        enum outcome_kind kind = reply->outcomes[i].outcome.kind;
        if (kind == OUTCOME_KIND_UNKNOWN) {
            return JSON_STATUS_UNKNOWN;
        }
        bool is_done = kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
                       kind == OUTCOME_KIND_REESTABLISHED || kind == OUTCOME_KIND_RELEASED;
        done_count += is_done ? 1 : 0;
        unavailable_count += kind == OUTCOME_KIND_UNAVAILABLE ? 1 : 0;
    }
    if (done_count == reply->outcome_count) {
        return reply->list_again && reply->method == PROTO_METHOD_WATCH ? 410 : 200;
    }
    return unavailable_count == reply->outcome_count ? 503 : 409;
}

void json_reply_write(const struct proto_reply *reply, struct buf *out)
{
    struct buf message;
    buf_init(&message, SIZE_MAX / 2);
    proto_encode_reply(reply, &message);
    write_literal(reply->status != STATUS_OK ? "{\"error\":" : "", out);
    write_message(&message, out);
    write_literal(reply->status != STATUS_OK ? "}\n" : "\n", out);
}

void json_changes_write(const struct proto_changes *changes, struct buf *out)
{
    struct buf message;
    buf_init(&message, SIZE_MAX / 2);
    proto_encode_changes(changes, &message);
    write_message(&message, out);
    write_literal("\n", out);
}

/* Writes the one map of a message that this node has encoded, and frees the message. */
static void write_message(struct buf *message, struct buf *out)
{
    msgpack_unpacked unpacked;
    msgpack_unpacked_init(&unpacked);
    CHECK(msgpack_unpack_next(&unpacked, (const char *)message->base, message->len, nullptr) ==
          MSGPACK_UNPACK_SUCCESS);
    const msgpack_object *elements = unpacked.data.via.array.ptr;
    msgpack_object map = elements[elements[2].type == MSGPACK_OBJECT_MAP ? 2 : 3];
    const msgpack_object_str *first = &map.via.map.ptr[0].key.via.str;
    if (slice_equal(slice_from(first->ptr, first->size), slice_text("id"))) {
        map.via.map.ptr++; /* the id of a watch's request, which HTTP does not have */
        map.via.map.size--;
    }
    write_tree(&map, out);
    msgpack_unpacked_destroy(&unpacked);
    buf_deinit(message);
}

static void write_tree(const msgpack_object *root, struct buf *out)
{
    struct level levels[PROTOCOL_DEPTH_MAX] = {{root, 0}};
    write_literal("{", out);
    for (unsigned depth = 1; depth > 0;) {
        struct level *level = &levels[depth - 1];
        const msgpack_object_union *via = &level->container->via;
        bool is_map = level->container->type == MSGPACK_OBJECT_MAP;
        uint32_t idx = level->idx++;
        if (idx == (is_map ? via->map.size : via->array.size)) {
            write_literal(is_map ? "}" : "]", out);
            depth--;
            continue;
        }
        write_literal(idx > 0 ? "," : "", out);
        struct slice name = is_map ? write_name(&via->map.ptr[idx], out) : (struct slice){0};
        const msgpack_object *value = is_map ? &via->map.ptr[idx].val : &via->array.ptr[idx];
        if (value->type == MSGPACK_OBJECT_MAP || value->type == MSGPACK_OBJECT_ARRAY) {
            CHECK(depth < PROTOCOL_DEPTH_MAX);
            levels[depth++] = (struct level){value, 0};
            write_literal(value->type == MSGPACK_OBJECT_MAP ? "{" : "[", out);
        } else {
            write_plain(name, value, out);
        }
    }
}

/* Writes the name of a pair and the colon. Returns the name as the protocol has it. */
static struct slice write_name(const msgpack_object_kv *pair, struct buf *out)
{
    struct slice name = slice_from(pair->key.via.str.ptr, pair->key.via.str.size);
    bool is_base64 = pair->val.type == MSGPACK_OBJECT_BIN &&
                     needs_base64(name, slice_from(pair->val.via.bin.ptr, pair->val.via.bin.size));
    write_literal("\"", out);
    buf_append(out, name.base, name.len);
    write_literal(is_base64 ? "_base64\":" : "\":", out);
    return name;
}

static void write_plain(struct slice name, const msgpack_object *value, struct buf *out)
{
    if (value->type == MSGPACK_OBJECT_POSITIVE_INTEGER) {
        const char *quote = is_small_number(name) ? "" : "\"";
        char text[24];
        (void)snprintf(text, sizeof text, "%s%" PRIu64 "%s", quote, value->via.u64, quote);
        write_literal(text, out);
    } else if (value->type == MSGPACK_OBJECT_STR) {
        json_append_text(out, slice_from(value->via.str.ptr, value->via.str.size));
    } else if (value->type == MSGPACK_OBJECT_BIN) {
        write_bytes(name, slice_from(value->via.bin.ptr, value->via.bin.size), out);
    } else if (value->type == MSGPACK_OBJECT_BOOLEAN) {
        write_literal(value->via.boolean ? "true" : "false", out);
    } else {
        CHECK(value->type == MSGPACK_OBJECT_NIL);
        write_literal("null", out);
    }
}

static void write_bytes(struct slice name, struct slice bytes, struct buf *out)
{
    bool is_hex = slice_equal(name, slice_text("resume"));
    if (!is_hex && !needs_base64(name, bytes)) {
        json_append_text(out, bytes);
        return;
    }
    write_literal("\"", out);
    size_t room = 2 * bytes.len + 4;
    char *text = (char *)buf_reserve(out, room);
    if (text == nullptr) {
        return; /* the caller sees that `out` has overflown */
    }
    if (is_hex) {
        hex_encode(bytes.base, bytes.len, text);
    } else {
        (void)sodium_bin2base64(text, room, bytes.base, bytes.len, sodium_base64_VARIANT_ORIGINAL);
    }
    buf_commit(out, strlen(text));
    write_literal("\"", out);
}

static bool needs_base64(struct slice name, struct slice bytes)
{
    if (slice_equal(name, slice_text("resume"))) {
        return false;
    }
    for (size_t at = 0; at < bytes.len;) {
        uint32_t code = 0;
        unsigned len = utf8_decode(bytes, at, &code);
        if (len == 0) {
            return true;
        }
        at += len;
    }
    return false;
}

/* True for the durations, counts and weights, which stay far below 2^53. */
static bool is_small_number(struct slice name)
{
    static const char *const names[] = {"ms_left", "place",   "count",  "grace_ms_left",
                                        "used",    "limit",   "weight", "waiting",
                                        "holders", "holding", "pid"};
    if (name.len > 3 && memcmp(name.base + name.len - 3, "_ms", 3) == 0) {
        return true;
    }
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (slice_equal(name, slice_text(names[i]))) {
            return true;
        }
    }
    return false;
}

static void write_literal(const char *text, struct buf *out)
{
    buf_append(out, text, strlen(text));
}
