/* Fuzz target: a request of the JSON API (node/api/json). A method's name and a space come
 * first. The rest is a body, or after a `?` a query that is already percent-decoded.
 *
 * What the translation accepts is a well-formed message of that method, and it never carries what
 * only other ports may send. Any error, and any metadata, comes back as valid JSON. */
#include "node/api/json/json_request.h"

#include <jansson.h>

#include "node/api/json/json_params.h"
#include "node/api/json/json_reply.h"
#include "node/api/validate.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

/* Returns the bytes before the first `separator`, and removes them and it from *rest. */
static struct slice split(struct slice *rest, uint8_t separator)
{
    const uint8_t *end = memchr(rest->base, separator, rest->len);
    struct slice part =
        slice_from(rest->base, end != nullptr ? (size_t)(end - rest->base) : rest->len);
    size_t used = part.len + (end != nullptr ? 1 : 0);
    *rest = slice_from(rest->base + used, rest->len - used);
    return part;
}

static enum status translate(enum proto_method method, struct slice text, struct buf *out,
                             struct violation *out_violation)
{
    if (!slice_starts_with(text, slice_text("?"))) {
        return json_request_of_body(method, text, out, out_violation);
    }
    struct json_query query = {0};
    (void)split(&text, '?');
    for (bool goes_on = true; goes_on && text.len > 0;) {
        struct slice value = split(&text, '&');
        struct slice name = split(&value, '=');
        goes_on = json_query_add(&query, name, value);
    }
    return json_request_of_query(method, &query, out, out_violation);
}

static void check_reply(const struct proto_reply *reply)
{
    struct buf text;
    buf_init(&text, SIZE_MAX / 2);
    json_reply_write(reply, &text);
    json_t *json = json_loadb((const char *)text.base, text.len, JSON_ALLOW_NUL, nullptr);
    CHECK(json_is_object(json));
    CHECK((json_object_get(json, "error") == nullptr) == (json_reply_status(reply) == 200));
    json_decref(json);
    buf_deinit(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len == 0) {
        return 0;
    }
    struct slice text = slice_from(data, len);
    struct slice verb = split(&text, ' ');
    enum proto_method method = PROTO_METHOD_CLAIM;
    for (enum proto_method other = 1; other <= PROTO_METHOD_LAST; other++) {
        if (json_api_serves(other) && slice_equal(verb, slice_text(proto_method_name(other)))) {
            method = other;
        }
    }
    struct buf message;
    buf_init(&message, SIZE_MAX / 2);
    struct proto_decoder *decoder = proto_decoder_create();
    struct proto_request request = {0};
    struct proto_reply reply = {.method = PROTO_METHOD_OWNER};
    reply.status = translate(method, text, &message, &reply.violation);
    if (reply.status == STATUS_OK) {
        reply.status =
            proto_decode_request(decoder, buf_slice(&message), 0, &request, &reply.violation);
        CHECK(request.method == method && request.token.base == nullptr);
        CHECK(request.deadline_ns == 0 && request.op.channel.id == 0);
    }
    if (reply.status == STATUS_OK) {
        reply.status = request_validate(&request, &reply.violation);
    }
    CHECK(reply.status == STATUS_OK ||
          (reply.status == STATUS_INVALID && reply.violation.field != nullptr));
    check_reply(&reply);
    const struct slice name = slice_text("a");
    const struct lease_view lease = {
        .ns = name, .key = name, .owner = name, .state = LEASE_STATE_OWN, .meta = text};
    check_reply(
        &(struct proto_reply){.method = PROTO_METHOD_OWNER, .leases = &lease, .lease_count = 1});
    proto_decoder_destroy(decoder);
    buf_deinit(&message);
    return 0;
}
