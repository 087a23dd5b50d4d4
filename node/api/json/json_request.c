/* A request is an object whose arrays may hold objects of plain values, so two levels are enough. A
 * container anywhere else is passed on empty, and the protocol's decoder refuses it by its type. */
#include "node/api/json/json_request.h"

#include <jansson.h>
#include <msgpack.h>
#include <sodium.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"
#include "node/api/json/json_params.h"

#define BYTE_ORDER_MARK "\xef\xbb\xbf"

#define RULE_BODY    "must be one JSON object in UTF-8, with each name once"
#define RULE_UNKNOWN "is not a known parameter; " JSON_API_PREFIX "openapi.json lists them"
#define RULE_DIGITS  "must be a string of decimal digits, as a reply has it"
#define RULE_BASE64  "must be a string in standard base64, with padding"

struct translation {
    msgpack_packer packer;
    struct violation *violation;
};

static json_t *query_value(const struct json_param *param, struct slice text);
static enum status pack_request(enum proto_method method, json_t *params, struct buf *out,
                                struct violation *out_violation);
static void pack_map(msgpack_packer *packer, json_t *object);
static bool pack_array(struct translation *translation, const struct json_param *param,
                       const json_t *array);
static const struct json_param *pack_name(struct translation *translation,
                                          const struct json_param *table, void *pair);
static bool pack_value(struct translation *translation, const struct json_param *param,
                       const json_t *value);
static bool pack_bytes(msgpack_packer *packer, enum json_param_type type, struct slice text);
static void pack_plain(msgpack_packer *packer, const json_t *value);
static void pack_text(msgpack_packer *packer, struct slice text);

bool json_query_add(void *ctx, struct slice name, struct slice value)
{
    struct json_query *query = ctx;
    if (name.len == 0 && value.len == 0) {
        return true; /* as after a trailing & */
    }
    const struct json_param *param = json_param_find(json_params(), name);
    query->params = query->params != nullptr ? query->params : json_object();
    if (param == nullptr) {
        violation_set(&query->violation, "parameters", name, RULE_UNKNOWN);
    } else if (param->type == JSON_PARAM_TYPE_ARRAY) {
        violation_set_text(&query->violation, param->name, "in the URL",
                           "must be an array in the body of a POST");
    } else if (json_object_get(query->params, param->name) != nullptr) {
        violation_set_text(&query->violation, param->name, "twice", "must be named once");
    } else {
        CHECK(json_object_set_new(query->params, param->name, query_value(param, value)) == 0);
    }
    return query->violation.field == nullptr;
}

void json_query_resume(struct json_query *query, struct slice from)
{
    (void)json_object_del(query->params, "from");
    (void)json_query_add(query, slice_text("from"), from);
}

enum status json_request_of_query(enum proto_method method, struct json_query *query,
                                  struct buf *out, struct violation *out_violation)
{
    *out_violation = query->violation;
    enum status st = query->violation.field != nullptr
                         ? STATUS_INVALID
                         : pack_request(method, query->params, out, out_violation);
    json_decref(query->params);
    query->params = nullptr;
    return st;
}

enum status json_request_of_body(enum proto_method method, struct slice body, struct buf *out,
                                 struct violation *out_violation)
{
    const struct slice mark = slice_text(BYTE_ORDER_MARK);
    if (slice_starts_with(body, mark)) {
        body = slice_from(body.base + mark.len, body.len - mark.len);
    }
    json_error_t error;
    json_t *params = json_loadb(body.len > 0 ? (const char *)body.base : "", body.len,
                                JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, &error);
    enum status st = STATUS_INVALID;
    if (json_is_object(params)) {
        st = pack_request(method, params, out, out_violation);
    } else {
        violation_set(out_violation, "body",
                      slice_text(params == nullptr ? error.text : "an array"), RULE_BODY);
    }
    json_decref(params);
    return st;
}

/* Returns the JSON value that a text in a query stands for. A text that is no number or flag where
 * one is needed stays a string, for the protocol's decoder to refuse. */
static json_t *query_value(const struct json_param *param, struct slice text)
{
    uint64_t number = 0;
    if (param->type == JSON_PARAM_TYPE_NUMBER && decimal_parse_strict(text, &number) &&
        number <= INT64_MAX) {
        return json_integer((json_int_t)number);
    }
    bool is_true = slice_equal(text, slice_text("true"));
    if (param->type == JSON_PARAM_TYPE_FLAG &&
        (is_true || slice_equal(text, slice_text("false")))) {
        return json_boolean(is_true);
    }
    return json_stringn_nocheck(text.len > 0 ? (const char *)text.base : "", text.len);
}

/* `params` is an object, or NULL for none. */
static enum status pack_request(enum proto_method method, json_t *params, struct buf *out,
                                struct violation *out_violation)
{
    struct translation translation = {.violation = out_violation};
    msgpack_packer *packer = &translation.packer;
    msgpack_packer_init(packer, out, buf_write_cb);
    (void)msgpack_pack_array(packer, 4);
    (void)msgpack_pack_uint64(packer, 0); /* a request */
    (void)msgpack_pack_uint64(packer, 1); /* its id */
    pack_text(packer, slice_text(proto_method_name(method)));
    pack_map(packer, params);
    for (void *pair = json_object_iter(params); pair != nullptr;
         pair = json_object_iter_next(params, pair)) {
        const struct json_param *param = pack_name(&translation, json_params(), pair);
        const json_t *value = json_object_iter_value(pair);
        if (param == nullptr) {
            return STATUS_INVALID;
        }
        bool is_array = param->type == JSON_PARAM_TYPE_ARRAY && json_is_array(value);
        if (!(is_array ? pack_array : pack_value)(&translation, param, value)) {
            return STATUS_INVALID;
        }
    }
    return STATUS_OK;
}

/* Writes the head of an object's map. First removes bytes that are null, which is how generated
 * clients in Go say that there are none. Any other null stays an error: it may be a guard that the
 * caller has failed to fill in. */
static void pack_map(msgpack_packer *packer, json_t *object)
{
    for (const struct json_param *param = json_params(); param->name != nullptr; param++) {
        if (param->type == JSON_PARAM_TYPE_BASE64 &&
            json_is_null(json_object_get(object, param->name))) {
            CHECK(json_object_del(object, param->name) == 0);
        }
    }
    (void)msgpack_pack_map(packer, json_object_size(object));
}

static bool pack_array(struct translation *translation, const struct json_param *param,
                       const json_t *array)
{
    const struct json_param *table = json_params_of_element(param);
    (void)msgpack_pack_array(&translation->packer, json_array_size(array));
    for (size_t i = 0; i < json_array_size(array); i++) {
        json_t *element = json_array_get(array, i);
        if (!json_is_object(element)) {
            pack_plain(&translation->packer, element);
            continue;
        }
        pack_map(&translation->packer, element);
        for (void *pair = json_object_iter(element); pair != nullptr;
             pair = json_object_iter_next(element, pair)) {
            const struct json_param *member = pack_name(translation, table, pair);
            if (member == nullptr ||
                !pack_value(translation, member, json_object_iter_value(pair))) {
                return false;
            }
        }
    }
    return true;
}

/* Writes the protocol's name for the pair at the iterator `pair`, and returns its row in `table`.
 * Returns NULL if there is none. */
static const struct json_param *pack_name(struct translation *translation,
                                          const struct json_param *table, void *pair)
{
    struct slice name = slice_text(json_object_iter_key(pair));
    const struct json_param *param = json_param_find(table, name);
    if (param == nullptr) {
        violation_set(translation->violation, "parameters", name, RULE_UNKNOWN);
    } else {
        pack_text(&translation->packer, slice_text(param->wire_name));
    }
    return param;
}

static bool pack_value(struct translation *translation, const struct json_param *param,
                       const json_t *value)
{
    struct slice text = slice_from(json_string_value(value), json_string_length(value));
    const char *rule = nullptr;
    uint64_t number = 0;
    if (param->type == JSON_PARAM_TYPE_DIGITS) {
        rule = decimal_parse_strict(text, &number) ? nullptr : RULE_DIGITS;
        (void)msgpack_pack_uint64(&translation->packer, number);
    } else if (param->type != JSON_PARAM_TYPE_BASE64 && param->type != JSON_PARAM_TYPE_HEX) {
        pack_plain(&translation->packer, value);
    } else if (text.base == nullptr || !pack_bytes(&translation->packer, param->type, text)) {
        rule = param->type == JSON_PARAM_TYPE_HEX ? PROTO_RULE_FROM : RULE_BASE64;
    }
    if (rule != nullptr) {
        violation_set(translation->violation, param->name,
                      text.base != nullptr ? text : slice_text("not a string"), rule);
    }
    return rule == nullptr;
}

/* Decodes base64 or hexadecimal digits, and writes the bytes. Returns false if `text` is neither.
 */
static bool pack_bytes(msgpack_packer *packer, enum json_param_type type, struct slice text)
{
    uint8_t *bytes = xmalloc(text.len + 1);
    const char *digits = (const char *)text.base;
    size_t len = 0;
    int error = type == JSON_PARAM_TYPE_HEX
                    ? sodium_hex2bin(bytes, text.len, digits, text.len, nullptr, &len, nullptr)
                    : sodium_base642bin(bytes, text.len, digits, text.len, nullptr, &len, nullptr,
                                        sodium_base64_VARIANT_ORIGINAL);
    if (error == 0) {
        (void)msgpack_pack_bin(packer, len);
        (void)msgpack_pack_bin_body(packer, bytes, len);
    }
    free(bytes);
    return error == 0;
}

static void pack_plain(msgpack_packer *packer, const json_t *value)
{
    switch (json_typeof(value)) {
    case JSON_STRING:
        pack_text(packer, slice_from(json_string_value(value), json_string_length(value)));
        break;
    case JSON_INTEGER:
        (void)msgpack_pack_int64(packer, json_integer_value(value));
        break;
    case JSON_REAL:
        (void)msgpack_pack_double(packer, json_real_value(value));
        break;
    case JSON_TRUE:
        (void)msgpack_pack_true(packer);
        break;
    case JSON_FALSE:
        (void)msgpack_pack_false(packer);
        break;
    case JSON_NULL:
        (void)msgpack_pack_nil(packer);
        break;
    case JSON_ARRAY:
        (void)msgpack_pack_array(packer, 0);
        break;
    case JSON_OBJECT:
        (void)msgpack_pack_map(packer, 0);
        break;
    }
}

static void pack_text(msgpack_packer *packer, struct slice text)
{
    (void)msgpack_pack_str(packer, text.len);
    (void)msgpack_pack_str_body(packer, text.base, text.len);
}
