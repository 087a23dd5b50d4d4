/* Running out of memory is fatal here as in the rest of the node: jansson reports it when a value
 * is stored or written, and that is checked. */
#include "node/api/dashboard/dashboard_json.h"

#include <inttypes.h>
#include <stdio.h>

#include "fsm/base/digits.h"
#include "fsm/base/utf8.h"

#define HIDDEN_PREFIX "redis:"
#define REPLACEMENT   "\xef\xbf\xbd"

static json_t *name_lease(struct slice ns, struct slice key, enum lease_state state,
                          uint64_t token);
static json_t *json_of_share(const struct share_view *share, uint64_t clock_ms);
static json_t *json_of_why(struct slice ns, struct why_row row);
static void set_amount(json_t *object, const char *name, uint64_t amount);
static void set_hex(json_t *object, const char *name, struct slice bytes);
static int on_dump(const char *bytes, size_t len, void *ctx);
static json_t *json_of_counts(const struct histogram *histogram);

bool dashboard_hides_holders(struct slice ns)
{
    return slice_starts_with(ns, slice_text(HIDDEN_PREFIX));
}

bool dashboard_is_internal(struct slice ns)
{
    return slice_equal(ns, slice_text("tenure.run"));
}

json_t *dashboard_json_text(struct slice text)
{
    json_t *value = json_stringn(text.len > 0 ? (const char *)text.base : "", text.len);
    if (value != nullptr) {
        return value;
    }
    struct buf valid;
    buf_init(&valid, text.len * strlen(REPLACEMENT));
    for (size_t at = 0; at < text.len;) {
        uint32_t code = 0;
        unsigned len = utf8_decode(text, at, &code);
        struct slice part = len > 0 ? slice_from(text.base + at, len) : slice_text(REPLACEMENT);
        buf_append(&valid, part.base, part.len);
        at += len > 0 ? len : 1;
    }
    value = json_stringn((const char *)valid.base, valid.len);
    CHECK(value != nullptr);
    buf_deinit(&valid);
    return value;
}

json_t *dashboard_json_u64(uint64_t number)
{
    char digits[sizeof "18446744073709551615"];
    (void)snprintf(digits, sizeof digits, "%" PRIu64, number);
    return dashboard_json_text(slice_text(digits));
}

json_t *dashboard_json_field(const struct proto_field *field)
{
    switch (field->kind) {
    case PROTO_VALUE_KIND_U64:
        return dashboard_json_u64(field->number);
    case PROTO_VALUE_KIND_BOOL:
        return json_boolean(field->number != 0);
    case PROTO_VALUE_KIND_TEXT:
        break;
    }
    return dashboard_json_text(field->text);
}

json_t *dashboard_json_lease(const struct lease_view *lease, uint64_t clock_ms)
{
    json_t *object = name_lease(lease->ns, lease->key, lease->state, lease->token);
    dashboard_json_set(object, "ttl_ms", dashboard_json_u64(lease->ttl_ms));
    dashboard_json_set(object, "left_ms",
                       dashboard_json_u64(sub_or_zero_u64(lease->expiry_ms, clock_ms)));
    dashboard_json_set(object, "held_ms",
                       dashboard_json_u64(sub_or_zero_u64(clock_ms, lease->since_ms)));
    if (!dashboard_hides_holders(lease->ns)) {
        dashboard_json_set(object, "owner", dashboard_json_text(lease->owner));
        set_hex(object, "meta", lease->meta);
        set_hex(object, "identity", lease->identity);
    }
    return object;
}

json_t *dashboard_json_change(const struct change *change)
{
    json_t *object = name_lease(change->ns, change->key, change->state, change->token);
    dashboard_json_set(object, "change", json_string(change_kind_name(change->kind)));
    if (change->permit_key.len > 0) {
        dashboard_json_set(object, "permit", dashboard_json_text(change->permit_key));
    }
    if (!dashboard_hides_holders(change->ns)) {
        dashboard_json_set(object, "owner", dashboard_json_text(change->owner));
        dashboard_json_set(object, "previous_owner", dashboard_json_text(change->previous_owner));
    }
    return object;
}

json_t *dashboard_json_sample(const struct history_sample *sample)
{
    json_t *object = json_object();
    dashboard_json_set(object, "at_ms", dashboard_json_u64(sample->at_ms));
    dashboard_json_set(object, "grants", dashboard_json_u64(sample->grants));
    dashboard_json_set(object, "releases", dashboard_json_u64(sample->releases));
    dashboard_json_set(object, "leases",
                       sample->leases_unknown ? json_null() : dashboard_json_u64(sample->leases));
    dashboard_json_set(object, "commands", dashboard_json_u64(sample->commands));
    dashboard_json_set(object, "calls", dashboard_json_u64(sample->calls));
    dashboard_json_set(object, "redis_commands", dashboard_json_u64(sample->redis_commands));
    dashboard_json_set(object, "call_durations", json_of_counts(&sample->call_durations));
    dashboard_json_set(object, "redis_durations", json_of_counts(&sample->redis_durations));
    return object;
}

json_t *dashboard_json_queue(struct slice ns, const struct listed_queue *queue)
{
    json_t *object = json_object();
    dashboard_json_set(object, "ns", dashboard_json_text(ns));
    dashboard_json_set(object, "key", dashboard_json_text(queue->key));
    set_amount(object, "used", queue->used);
    set_amount(object, "limit", queue->limit);
    dashboard_json_set(object, "waiting", dashboard_json_u64(queue->waiting));
    dashboard_json_set(object, "holders", dashboard_json_u64(queue->holders));
    return object;
}

json_t *dashboard_json_description(struct slice ns, const struct proto_reply *reply)
{
    const struct proto_description *description = &reply->description;
    json_t *shares = json_array();
    for (uint32_t i = 0; i < description->share_count && !dashboard_hides_holders(ns); i++) {
        dashboard_json_append(shares, json_of_share(&description->shares[i], reply->clock_ms));
    }
    bool is_leased = reply->lease_count == 1 && reply->leases[0].key.base != nullptr;
    json_t *object = json_object();
    dashboard_json_set(object, "lease",
                       is_leased ? dashboard_json_lease(&reply->leases[0], reply->clock_ms)
                                 : json_null());
    json_t *permits = json_array();
    for (uint32_t i = 0; i < description->permit_count; i++) {
        dashboard_json_append(permits, dashboard_json_text(description->permits[i].key));
    }
    dashboard_json_set(object, "permits", permits);
    set_amount(object, "used", description->used);
    dashboard_json_set(object, "holding", dashboard_json_u64(description->holding));
    dashboard_json_set(object, "waiting", dashboard_json_u64(description->waiting));
    dashboard_json_set(object, "shares", shares);
    json_t *why = json_array();
    for (uint32_t i = 0; i < reply->why_count; i++) {
        dashboard_json_append(why, json_of_why(ns, reply->why[i]));
    }
    dashboard_json_set(object, "why", why);
    return object;
}

void dashboard_json_set(json_t *object, const char *name, json_t *value)
{
    int error = json_object_set_new(object, name, value);
    CHECK(error == 0);
}

void dashboard_json_append(json_t *array, json_t *value)
{
    int error = json_array_append_new(array, value);
    CHECK(error == 0);
}

void dashboard_json_write(json_t *value, struct buf *out)
{
    int error = json_dump_callback(value, on_dump, out, JSON_COMPACT);
    CHECK(error == 0);
    json_decref(value);
}

void dashboard_json_reply(struct http_request *request, json_t *value)
{
    struct buf body;
    buf_init(&body, HTTP_BODY_LEN_MAX);
    dashboard_json_write(value, &body);
    if (buf_overflown(&body)) {
        http_reply_text(request, 500, "The reply is too large.");
    } else {
        http_reply(request, &(struct http_reply){200, "application/json", buf_slice(&body)});
    }
    buf_deinit(&body);
}

/* Returns a JSON object with the fields of a lease that may be shown in every namespace: those that
 * do not reveal its holder. */
static json_t *name_lease(struct slice ns, struct slice key, enum lease_state state, uint64_t token)
{
    json_t *object = json_object();
    dashboard_json_set(object, "ns", dashboard_json_text(ns));
    dashboard_json_set(object, "key", dashboard_json_text(key));
    dashboard_json_set(object, "state", json_string(lease_state_name(state)));
    dashboard_json_set(object, "token", dashboard_json_u64(token));
    dashboard_json_set(object, "hidden", json_boolean(dashboard_hides_holders(ns)));
    return object;
}

static json_t *json_of_share(const struct share_view *share, uint64_t clock_ms)
{
    json_t *object = json_object();
    dashboard_json_set(object, "waits", json_boolean(share->waiting));
    dashboard_json_set(object, "key", dashboard_json_text(share->key));
    dashboard_json_set(object, "owner", dashboard_json_text(share->owner));
    if (share->waiting) {
        dashboard_json_set(object, "blocked_key", dashboard_json_text(share->blocked_key));
    } else {
        dashboard_json_set(object, "state", json_string(lease_state_name(share->state)));
        dashboard_json_set(object, "token", dashboard_json_u64(share->token));
        dashboard_json_set(object, "left_ms",
                           dashboard_json_u64(sub_or_zero_u64(share->expiry_ms, clock_ms)));
    }
    set_amount(object, "weight", share->weight);
    set_amount(object, "limit", share->limit);
    dashboard_json_set(object, "for_ms",
                       dashboard_json_u64(sub_or_zero_u64(clock_ms, share->since_ms)));
    return object;
}

static json_t *json_of_why(struct slice ns, struct why_row row)
{
    if (dashboard_hides_holders(ns)) {
        row.owner = row.taker = (struct slice){0};
    }
    struct proto_field fields[WHY_ROW_FIELDS];
    why_row_fields(&row, fields);
    json_t *object = json_object();
    for (const struct proto_field *field = fields; field < fields + WHY_ROW_FIELDS; field++) {
        if (field->number != 0 || field->text.len > 0) {
            dashboard_json_set(object, (const char *)field->name.base, dashboard_json_field(field));
        }
    }
    return object;
}

static void set_amount(json_t *object, const char *name, uint64_t amount)
{
    if (amount < PERMIT_ALL) {
        dashboard_json_set(object, name, dashboard_json_u64(amount));
    }
}

static void set_hex(json_t *object, const char *name, struct slice bytes)
{
    char hex[2 * META_LEN_MAX + 1];
    size_t len = min_u64(bytes.len, META_LEN_MAX);
    hex_encode(bytes.base, len, hex);
    if (len > 0) {
        dashboard_json_set(object, name, json_stringn_nocheck(hex, 2 * len));
    }
}

static int on_dump(const char *bytes, size_t len, void *ctx)
{
    return buf_write_cb(ctx, bytes, len);
}

static json_t *json_of_counts(const struct histogram *histogram)
{
    json_t *counts = json_array();
    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        dashboard_json_append(counts, dashboard_json_u64(histogram->counts[i]));
    }
    return counts;
}
