/* A reply is one allocation: the struct, its arrays, then its NUL-terminated strings. In the
 * message each string has a header of at least one byte, so the strings with their NULs never need
 * more room than the message. */
#include "client/rpc/base/reply.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/digits.h"
#include "fsm/base/phrases.h"

static_assert((int)TENURE_OUTCOME_GRANTED == (int)OUTCOME_KIND_GRANTED &&
                  (int)TENURE_OUTCOME_GRACE == (int)OUTCOME_KIND_GRACE &&
                  (int)TENURE_OUTCOME_LOST == (int)OUTCOME_KIND_LOST &&
                  (int)TENURE_OUTCOME_MISMATCH == (int)OUTCOME_KIND_MISMATCH &&
                  (int)TENURE_OUTCOME_UNKNOWN == (int)OUTCOME_KIND_UNKNOWN &&
                  (int)TENURE_OUTCOME_FULL == (int)OUTCOME_KIND_FULL,
              "outcomes have the same numbers inside and outside");
static_assert((int)TENURE_STATE_OWN == (int)LEASE_STATE_OWN &&
                  (int)TENURE_STATE_DEL == (int)LEASE_STATE_DEL,
              "states, too");
static_assert((int)TENURE_REASON_RELEASED == (int)END_REASON_RELEASED &&
                  (int)TENURE_REASON_TEARDOWN == (int)END_REASON_TEARDOWN,
              "reasons, too");
static_assert((int)TENURE_ERROR_INVALID == (int)API_ERROR_INVALID &&
                  (int)TENURE_ERROR_INTERNAL == (int)API_ERROR_INTERNAL,
              "errors, too");
static_assert(TENURE_PROTOCOL_VERSION == PROTOCOL_VERSION, "one protocol");

/* The unused part of the reply's allocation, to which strings are copied. */
struct arena {
    char *at;
    char *end;
};

static size_t keys_len(const struct op *op);
static void *place_array(char **at, size_t count, size_t size);
static const char *copy_text(struct arena *arena, struct slice text);
static const void *copy_bytes(struct arena *arena, struct slice bytes, size_t *out_len);
static void fill_outcome(struct arena *arena, const struct reply_source *source, uint32_t idx,
                         struct tenure_outcome *to);
static void fill_lease(struct arena *arena, const struct lease_view *from, uint64_t clock_ms,
                       struct tenure_lease *to);
static void fill_fields(struct arena *arena, const struct proto_reply *from,
                        struct tenure_field *to);
static void fill_why(struct arena *arena, const struct proto_reply *from, struct tenure_field *to);
static void fill_blocked(struct arena *arena, const struct blocked *from, struct tenure_field *to);
static size_t description_len(const struct proto_description *from);
static void fill_description(struct arena *arena, const struct proto_reply *from,
                             struct tenure_description *to);
static void fill_share(struct arena *arena, const struct share_view *from, uint64_t clock_ms,
                       struct tenure_share *to);
[[gnu::format(printf, 3, 4)]] static void put(char *to, size_t size, const char *format, ...);

const char *tenure_error_name(enum tenure_error error)
{
    return (unsigned)error <= API_ERROR_INTERNAL ? api_error_name((enum api_error)error) : "?";
}

const char *tenure_outcome_name(enum tenure_outcome_kind kind)
{
    bool known = kind >= TENURE_OUTCOME_GRANTED && kind <= TENURE_OUTCOME_FULL;
    return known ? outcome_kind_name((enum outcome_kind)kind) : "?";
}

const char *tenure_state_name(enum tenure_state state)
{
    switch (state) {
    case TENURE_STATE_ANY:
        return "any";
    case TENURE_STATE_OWN:
        return "own";
    case TENURE_STATE_DEL:
        return "del";
    }
    return "?";
}

const char *tenure_reason_name(enum tenure_reason reason)
{
    bool known = reason >= TENURE_REASON_RELEASED && reason <= TENURE_REASON_TEARDOWN;
    return known ? end_reason_name((enum end_reason)reason) : "?";
}

struct tenure_reply *reply_create(const struct reply_source *source)
{
    const struct proto_reply *from = source->reply;
    bool describes = source->request->method == PROTO_METHOD_DESCRIBE;
    bool is_full = from->outcome_count == 1 && from->outcomes[0].outcome.kind == OUTCOME_KIND_FULL;
    bool is_why = !is_full && (source->request->why || from->why_count > 0);
    size_t table_len = is_why ? from->why_count * WHY_ROW_FIELDS : from->field_count;
    size_t field_count = is_full ? REPLY_BLOCKED_FIELDS : table_len;
    size_t arrays_len = from->outcome_count * sizeof(struct tenure_outcome) +
                        from->departure_count * sizeof(struct tenure_departure) +
                        from->lease_count * sizeof(struct tenure_lease) +
                        field_count * sizeof(struct tenure_field);
    size_t head_len = describes ? description_len(&from->description) : sizeof(struct tenure_reply);
    size_t len = head_len + arrays_len + source->message_len + keys_len(&source->request->op);
    struct tenure_reply *reply = calloc(1, len);
    if (reply == nullptr) {
        return nullptr;
    }
    char *at = (char *)reply + head_len;
    struct tenure_outcome *outcomes = place_array(&at, from->outcome_count, sizeof *outcomes);
    struct tenure_departure *departures =
        place_array(&at, from->departure_count, sizeof *departures);
    struct tenure_lease *leases = place_array(&at, from->lease_count, sizeof *leases);
    struct tenure_field *fields = place_array(&at, field_count, sizeof *fields);
    struct arena arena = {.at = at, .end = (char *)reply + len};
    for (uint32_t i = 0; i < from->outcome_count; i++) {
        fill_outcome(&arena, source, i, &outcomes[i]);
    }
    for (uint32_t i = 0; i < from->departure_count; i++) {
        departures[i].key = copy_text(&arena, from->departures[i].key);
        departures[i].token = from->departures[i].token;
        departures[i].reason = (enum tenure_reason)from->departures[i].reason;
    }
    for (uint32_t i = 0; i < from->lease_count; i++) {
        fill_lease(&arena, &from->leases[i], from->clock_ms, &leases[i]);
    }
    if (is_full) {
        fill_blocked(&arena, &from->outcomes[0].outcome.blocked, fields);
    } else {
        (is_why ? fill_why : fill_fields)(&arena, from, fields);
    }
    if (describes) {
        fill_description(&arena, from, reply_description(reply));
    }
    size_t data_len = 0;
    const void *data = copy_bytes(&arena, from->data, &data_len);
    *reply = (struct tenure_reply){
        .index = from->position.index,
        .place = from->position.place,
        .clock_ms = from->clock_ms,
        .stale = from->stale,
        .outcomes = outcomes,
        .outcome_count = from->outcome_count,
        .count = from->count,
        .set_version = from->set_version,
        .list_again = from->list_again,
        .departures = departures,
        .departure_count = from->departure_count,
        .leases = leases,
        .lease_count = from->lease_count,
        .more = from->more,
        .fields = fields,
        .field_count = field_count,
        .row_len = is_why ? WHY_ROW_FIELDS : from->row_len,
        .data = data,
        .data_len = data_len,
    };
    return reply;
}

struct tenure_outcome *reply_outcome(struct tenure_reply *reply, size_t idx)
{
    CHECK(idx < reply->outcome_count);
    char *block = (char *)reply; /* the outcomes lie in it */
    return (struct tenure_outcome *)(void *)(block + ((const char *)&reply->outcomes[idx] - block));
}

/* Returns the cure for a node's refusal, or NULL. Only the node's words tell two denials apart. */
static const char *hint_for(enum status status, const char *message)
{
    if (status == STATUS_DENIED && strstr(message, PHRASE_REVOKED) != nullptr) {
        return "`tenure access token` makes a new token";
    }
    if (status == STATUS_DENIED && strstr(message, PHRASE_LACKS_ROLE) != nullptr) {
        return "`tenure access grant` adds the role";
    }
    return status == STATUS_UNINITIALISED ? FAILURE_HINT_NO_CLUSTER : nullptr;
}

enum tenure_error failure_set(struct tenure_failure *out_failure, enum status status,
                              struct slice detail, const struct violation *violation)
{
    enum tenure_error error = (enum tenure_error)status_api_error(status);
    if (out_failure == nullptr) {
        return error;
    }
    *out_failure = (struct tenure_failure){.error = error};
    put(out_failure->status, sizeof out_failure->status, "%s", status_name(status));
    int detail_len = detail.base == nullptr ? 0 : (int)min_u64(detail.len, 256);
    const char *detail_text = detail_len == 0 ? "" : (const char *)detail.base;
    if (violation != nullptr && violation->field != nullptr) {
        const char *rule = violation->rule == nullptr ? "" : violation->rule;
        put(out_failure->field, sizeof out_failure->field, "%s", violation->field);
        put(out_failure->value, sizeof out_failure->value, "%s", violation->value);
        put(out_failure->rule, sizeof out_failure->rule, "%s", rule);
        put(out_failure->message, sizeof out_failure->message, "%s %s, got: %s%s%.*s%s",
            violation->field, rule, violation->value, detail_len == 0 ? "" : " (", detail_len,
            detail_text, detail_len == 0 ? "" : ")");
    } else {
        put(out_failure->message, sizeof out_failure->message, "%s%s%.*s", status_text(status),
            detail_len == 0 ? "" : ": ", detail_len, detail_text);
    }
    if (status == STATUS_INCOMPATIBLE) {
        size_t len = strlen(out_failure->message);
        put(out_failure->message + len, sizeof out_failure->message - len,
            "; this client speaks protocol version %u", PROTOCOL_VERSION);
    }
    failure_add_hint(out_failure, hint_for(status, out_failure->message));
    return error;
}

void failure_add_hint(struct tenure_failure *failure, const char *hint)
{
    if (failure != nullptr && hint != nullptr) {
        size_t len = strlen(failure->message);
        put(failure->message + len, sizeof failure->message - len, PHRASE_HINT "%s", hint);
    }
}

/* Returns the bytes of the request's keys with their NULs. The outcomes get copies of them. */
static size_t keys_len(const struct op *op)
{
    size_t len = 0;
    for (uint32_t i = 0; i < op->key_count; i++) {
        len += op->keys[i].key.len + 1;
    }
    return len;
}

/* Reserves room for an array at *at, and advances *at. No padding is needed, because all the
 * element types have the same alignment. */
static void *place_array(char **at, size_t count, size_t size)
{
    void *array = *at;
    *at += count * size;
    return array;
}

/* Copies `text` into the arena with a NUL, and returns the copy, or NULL if `text` is absent. */
static const char *copy_text(struct arena *arena, struct slice text)
{
    if (text.base == nullptr) {
        return nullptr;
    }
    CHECK(text.len < (size_t)(arena->end - arena->at));
    char *copy = arena->at;
    if (text.len > 0) {
        memcpy(copy, text.base, text.len);
    }
    copy[text.len] = '\0';
    arena->at += text.len + 1;
    return copy;
}

static const void *copy_bytes(struct arena *arena, struct slice bytes, size_t *out_len)
{
    *out_len = bytes.base == nullptr ? 0 : bytes.len;
    return copy_text(arena, bytes);
}

static void fill_outcome(struct arena *arena, const struct reply_source *source, uint32_t idx,
                         struct tenure_outcome *to)
{
    const struct keyed_outcome *keyed = &source->reply->outcomes[idx];
    const struct outcome *from = &keyed->outcome;
    const struct op *op = &source->request->op;
    to->kind = (enum tenure_outcome_kind)from->kind;
    to->key = idx < op->key_count ? copy_text(arena, op->keys[idx].key) : "";
    to->index = keyed->position.index;
    to->place = keyed->position.place;
    to->clock_ms = keyed->clock_ms;
    if (from->kind == OUTCOME_KIND_GRANTED || from->kind == OUTCOME_KIND_RENEWED ||
        from->kind == OUTCOME_KIND_REESTABLISHED) {
        to->token = from->token;
        to->ms_left = sub_or_zero_u64(from->expiry_ms, keyed->clock_ms);
        uint64_t ttl_ns = ms_to_ns(min_u64(op->ttl_ms, TTL_MS_MAX));
        uint64_t waited_ns = ms_to_ns(min_u64(source->reply->waited_ms, DEADLINE_MS_MAX));
        to->deadline_ns = source->sent_ns + waited_ns + ttl_ns - ttl_ns / 100;
        to->held_before = from->held_before;
    }
    if (from->holder.owner.base != nullptr) {
        to->holder.owner = copy_text(arena, from->holder.owner);
        to->holder.state = (enum tenure_state)from->holder.state;
        to->holder.token = from->holder.token;
        to->holder.ms_left = from->holder.ms_left;
    }
    to->grace_ms_left = from->grace_ms_left;
    to->limit = from->limit == LIMIT_KIND_NONE ? nullptr : limit_kind_name(from->limit);
}

static void fill_lease(struct arena *arena, const struct lease_view *from, uint64_t clock_ms,
                       struct tenure_lease *to)
{
    if (from->key.base == nullptr) {
        return;
    }
    to->ns = copy_text(arena, from->ns);
    to->key = copy_text(arena, from->key);
    to->owner = copy_text(arena, from->owner);
    to->state = (enum tenure_state)from->state;
    to->ttl_ms = from->ttl_ms;
    to->ms_left = sub_or_zero_u64(from->expiry_ms, clock_ms);
    to->token = from->token;
    to->since_ms = from->since_ms;
    to->meta = copy_bytes(arena, from->meta, &to->meta_len);
    to->identity = copy_bytes(arena, from->identity, &to->identity_len);
}

static void fill_fields(struct arena *arena, const struct proto_reply *from,
                        struct tenure_field *to)
{
    for (uint32_t i = 0; i < from->field_count; i++) {
        const struct proto_field *field = &from->fields[i];
        to[i].name = copy_text(arena, field->name);
        to[i].is_flag = field->kind == PROTO_VALUE_KIND_BOOL;
        to[i].number = field->number;
        to[i].text = field->kind == PROTO_VALUE_KIND_TEXT ? copy_text(arena, field->text) : nullptr;
    }
}

/* The arena has room only for strings of the message. The names, the value of `list` and empty
 * values are string literals, and are not copied. */
static void fill_why(struct arena *arena, const struct proto_reply *from, struct tenure_field *to)
{
    for (uint32_t i = 0; i < from->why_count; i++) {
        struct proto_field row[WHY_ROW_FIELDS];
        why_row_fields(&from->why[i], row);
        for (size_t j = 0; j < WHY_ROW_FIELDS; j++, to++) {
            struct slice text = row[j].text;
            to->name = (const char *)row[j].name.base;
            to->number = row[j].number;
            if (row[j].kind == PROTO_VALUE_KIND_TEXT) {
                to->text = j > 0 && text.len > 0 ? copy_text(arena, text) : (const char *)text.base;
            }
        }
    }
}

static void fill_blocked(struct arena *arena, const struct blocked *from, struct tenure_field *to)
{
    const char *key = copy_text(arena, from->key);
    to[0] = (struct tenure_field){.name = "key", .text = key != nullptr ? key : ""};
    to[1] = (struct tenure_field){.name = "used", .number = from->used};
    to[2] = (struct tenure_field){.name = "limit", .number = from->limit};
    to[3] = (struct tenure_field){.name = "waiting", .number = from->waiting};
}

/* Returns the bytes of a struct tenure_description and of what follows it: the permits, the shares
 * and the digits of `resume`, padded for the arrays behind them. */
static size_t description_len(const struct proto_description *from)
{
    return sizeof(struct tenure_description) + from->permit_count * sizeof(struct tenure_permit) +
           from->share_count * sizeof(struct tenure_share) +
           (2 * from->resume.len / sizeof(uint64_t) + 1) * sizeof(uint64_t);
}

static void fill_description(struct arena *arena, const struct proto_reply *from,
                             struct tenure_description *to)
{
    const struct proto_description *description = &from->description;
    char *at = (char *)(to + 1);
    struct tenure_permit *permits = place_array(&at, description->permit_count, sizeof *permits);
    struct tenure_share *shares = place_array(&at, description->share_count, sizeof *shares);
    for (uint32_t i = 0; i < description->permit_count; i++) {
        const struct permit *permit = &description->permits[i];
        permits[i] = (struct tenure_permit){.key = copy_text(arena, permit->key),
                                            .weight = permit->exclusive ? 0 : permit->weight,
                                            .limit = permit->limit,
                                            .exclusive = permit->exclusive};
    }
    for (uint32_t i = 0; i < description->share_count; i++) { /* decoded with the holders first */
        fill_share(arena, &description->shares[i], from->clock_ms, &shares[i]);
        to->holder_count += description->shares[i].waiting ? 0 : 1;
    }
    hex_encode(description->resume.base, description->resume.len, at);
    to->permits = permits;
    to->permit_count = description->permit_count;
    to->used = description->used;
    to->holding = description->holding;
    to->waiting = description->waiting;
    to->holders = shares;
    to->waiters = shares + to->holder_count;
    to->waiter_count = description->share_count - to->holder_count;
    to->resume = from->more && description->resume.len > 0 ? at : nullptr;
}

static void fill_share(struct arena *arena, const struct share_view *from, uint64_t clock_ms,
                       struct tenure_share *to)
{
    to->key = copy_text(arena, from->key);
    to->owner = copy_text(arena, from->owner);
    to->state = (enum tenure_state)from->state;
    to->number = from->waiting ? from->number : from->token;
    to->weight = from->weight;
    to->limit = from->limit;
    to->since_ms = from->since_ms;
    to->ms_left = sub_or_zero_u64(from->expiry_ms, clock_ms);
    to->blocked_key = copy_text(arena, from->blocked_key);
}

/* Like snprintf(), for output that may be truncated. */
static void put(char *to, size_t size, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(to, size, format, arguments);
    va_end(arguments);
}
