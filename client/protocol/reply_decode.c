/* Decodes replies and change notifications. reply_encode.c is the other direction. */
#include "client/protocol/protocol.h"

#include <msgpack.h>

#include "client/protocol/protocol_internal.h"
#include "client/protocol/slots.h"

/* The names of the entries in a reply's map; they are in the order in which the node writes them,
 * because the search for a name starts after the previous match. */
static const char *const reply_names[REPLY_SLOT_NAMES] = {
    "index",       "place",      "clock_ms",   "stale",  "waited_ms", "outcomes", "count",
    "set_version", "list_again", "departures", "leases", "more",      "fields",   "members",
    "invites",     "namespaces", "policy",     "queues", "data",      "notes",
};

enum outcome_slot {
    OUTCOME_SLOT_OUTCOME,
    OUTCOME_SLOT_TOKEN,
    OUTCOME_SLOT_MS_LEFT,
    OUTCOME_SLOT_HELD_BEFORE,
    OUTCOME_SLOT_HOLDER,
    OUTCOME_SLOT_GRACE_MS_LEFT,
    OUTCOME_SLOT_BLOCKED,
    OUTCOME_SLOT_LIMIT,
    OUTCOME_SLOT_INDEX,
    OUTCOME_SLOT_PLACE,
    OUTCOME_SLOT_CLOCK_MS,
    OUTCOME_SLOT_NAMES,
};
static const char *const outcome_names[OUTCOME_SLOT_NAMES] = {
    "outcome", "token", "ms_left", "held_before", "holder",   "grace_ms_left",
    "blocked", "limit", "index",   "place",       "clock_ms",
};

enum holder_slot {
    HOLDER_SLOT_OWNER,
    HOLDER_SLOT_STATE,
    HOLDER_SLOT_TOKEN,
    HOLDER_SLOT_MS_LEFT,
    HOLDER_SLOT_NAMES,
};
static const char *const holder_names[HOLDER_SLOT_NAMES] = {"owner", "state", "token", "ms_left"};

enum blocked_slot {
    BLOCKED_SLOT_KEY,
    BLOCKED_SLOT_USED,
    BLOCKED_SLOT_LIMIT,
    BLOCKED_SLOT_WAITING,
    BLOCKED_SLOT_NAMES,
};
static const char *const blocked_names[BLOCKED_SLOT_NAMES] = {"key", "used", "limit", "waiting"};

enum departure_slot {
    DEPARTURE_SLOT_KEY,
    DEPARTURE_SLOT_TOKEN,
    DEPARTURE_SLOT_REASON,
    DEPARTURE_SLOT_NAMES,
};
static const char *const departure_names[DEPARTURE_SLOT_NAMES] = {"key", "token", "reason"};

enum lease_slot {
    LEASE_SLOT_NS,
    LEASE_SLOT_KEY,
    LEASE_SLOT_OWNER,
    LEASE_SLOT_STATE,
    LEASE_SLOT_TTL_MS,
    LEASE_SLOT_MS_LEFT,
    LEASE_SLOT_TOKEN,
    LEASE_SLOT_SINCE_MS,
    LEASE_SLOT_META,
    LEASE_SLOT_IDENTITY,
    LEASE_SLOT_NAMES,
};
static const char *const lease_names[LEASE_SLOT_NAMES] = {
    "ns", "key", "owner", "state", "ttl_ms", "ms_left", "token", "since_ms", "meta", "identity",
};

enum changes_slot {
    CHANGES_SLOT_ID,
    CHANGES_SLOT_RESUME,
    CHANGES_SLOT_CHANGES,
    CHANGES_SLOT_NAMES,
};
static const char *const changes_names[CHANGES_SLOT_NAMES] = {"id", "resume", "changes"};

enum change_slot {
    CHANGE_SLOT_CHANGE,
    CHANGE_SLOT_NS,
    CHANGE_SLOT_KEY,
    CHANGE_SLOT_OWNER,
    CHANGE_SLOT_PREVIOUS_OWNER,
    CHANGE_SLOT_STATE,
    CHANGE_SLOT_TOKEN,
    CHANGE_SLOT_INDEX,
    CHANGE_SLOT_PLACE,
    CHANGE_SLOT_NAMES,
};
static const char *const change_names[CHANGE_SLOT_NAMES] = {
    "change", "ns", "key", "owner", "previous_owner", "state", "token", "index", "place",
};

enum error_slot {
    ERROR_SLOT_CODE,
    ERROR_SLOT_STATUS,
    ERROR_SLOT_MESSAGE,
    ERROR_SLOT_DETAIL,
    ERROR_SLOT_FIELD,
    ERROR_SLOT_VALUE,
    ERROR_SLOT_RULE,
    ERROR_SLOT_NAMES,
};
static const char *const error_names[ERROR_SLOT_NAMES] = {
    "code", "status", "message", "detail", "field", "value", "rule",
};

static_assert(REPLY_SLOT_NAMES <= SLOTS_MAX, "room for the slots of every map");

static enum status error_read(struct proto_decoder *decoder, const msgpack_object *object,
                              struct proto_reply *reply);
static enum status error_status(struct slice code, struct slice name);
static void copy_text(char *to, size_t len_max, struct slice text);
static bool result_read(struct proto_decoder *decoder, const msgpack_object *object,
                        struct proto_reply *reply);
static bool outcomes_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                          struct proto_reply *reply);
static bool outcome_read(const msgpack_object *object, const struct proto_reply *reply,
                         struct keyed_outcome *keyed);
static bool holder_read(const msgpack_object *object, struct holder *holder);
static bool blocked_read(const msgpack_object *object, struct blocked *blocked);
static bool departures_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                            struct proto_reply *reply);
static bool leases_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                        struct proto_reply *reply);
static bool lease_read(const msgpack_object *object, uint64_t clock_ms, struct lease_view *lease);
static bool rows_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                      struct proto_reply *reply);
static bool fields_read(const msgpack_object *object, struct proto_field *fields);
static bool change_read(const msgpack_object *object, struct change *change);

enum status proto_decode_reply(struct proto_decoder *decoder, struct slice bytes,
                               enum proto_method method, struct proto_reply *out_reply)
{
    msgpack_object object;
    if (proto_unpack(decoder, bytes, PROTO_REPLY_ITEMS_MAX, &object) == nullptr ||
        object.type != MSGPACK_OBJECT_ARRAY || object.via.array.size != 4) {
        return STATUS_MALFORMED;
    }
    const msgpack_object *elements = object.via.array.ptr;
    struct proto_reply reply = {.method = method};
    if (elements[0].type != MSGPACK_OBJECT_POSITIVE_INTEGER ||
        elements[0].via.u64 != PROTO_TYPE_REPLY ||
        elements[1].type != MSGPACK_OBJECT_POSITIVE_INTEGER || elements[1].via.u64 > UINT32_MAX) {
        return STATUS_MALFORMED;
    }
    reply.id = (uint32_t)elements[1].via.u64;
    enum status st = STATUS_OK;
    if (elements[2].type != MSGPACK_OBJECT_NIL) {
        st = error_read(decoder, &elements[2], &reply);
    } else if (!result_read(decoder, &elements[3], &reply)) {
        st = STATUS_MALFORMED;
    }
    if (st == STATUS_OK) {
        *out_reply = reply;
    }
    return st;
}

enum status proto_decode_changes(struct proto_decoder *decoder, struct slice bytes,
                                 struct proto_changes *out_changes)
{
    msgpack_object object;
    struct slice name;
    if (proto_unpack(decoder, bytes, PROTO_REPLY_ITEMS_MAX, &object) == nullptr ||
        object.type != MSGPACK_OBJECT_ARRAY || object.via.array.size != 3) {
        return STATUS_MALFORMED;
    }
    const msgpack_object *elements = object.via.array.ptr;
    if (elements[0].type != MSGPACK_OBJECT_POSITIVE_INTEGER ||
        elements[0].via.u64 != PROTO_TYPE_NOTIFICATION || !proto_slice_of(&elements[1], &name) ||
        !slice_equal(name, slice_text(PROTO_CHANGES))) {
        return STATUS_MALFORMED;
    }
    struct slots slots = slots_of(&elements[2], changes_names, CHANGES_SLOT_NAMES);
    uint64_t id = slot_u64(&slots, CHANGES_SLOT_ID);
    struct slice resume = slot_slice(&slots, CHANGES_SLOT_RESUME);
    const msgpack_object_array *array = slot_array(&slots, CHANGES_SLOT_CHANGES);
    if (slots.failed || id > UINT32_MAX || resume.base == nullptr || array == nullptr) {
        return STATUS_MALFORMED;
    }
    decoder->changes = proto_reserve(decoder->changes, &decoder->change_cap, array->size,
                                     sizeof *decoder->changes);
    for (uint32_t i = 0; i < array->size; i++) {
        if (!change_read(&array->ptr[i], &decoder->changes[i])) {
            return STATUS_MALFORMED;
        }
    }
    *out_changes = (struct proto_changes){
        .id = (uint32_t)id,
        .resume = resume,
        .changes = decoder->changes,
        .change_count = array->size,
    };
    return STATUS_OK;
}

static enum status error_read(struct proto_decoder *decoder, const msgpack_object *object,
                              struct proto_reply *reply)
{
    struct slots slots = slots_of(object, error_names, ERROR_SLOT_NAMES);
    struct slice code = slot_slice(&slots, ERROR_SLOT_CODE);
    struct slice name = slot_slice(&slots, ERROR_SLOT_STATUS);
    struct slice message = slot_slice(&slots, ERROR_SLOT_MESSAGE);
    struct slice detail = slot_slice(&slots, ERROR_SLOT_DETAIL);
    struct slice field = slot_slice(&slots, ERROR_SLOT_FIELD);
    struct slice value = slot_slice(&slots, ERROR_SLOT_VALUE);
    struct slice rule = slot_slice(&slots, ERROR_SLOT_RULE);
    if (slots.failed || code.base == nullptr) {
        return STATUS_MALFORMED;
    }
    reply->status = error_status(code, name);
    /* For a status that this client does not know, the node's message serves as the detail. */
    bool known = slice_equal(name, slice_text(status_name(reply->status)));
    reply->detail = known || detail.base != nullptr ? detail : message;
    if (field.base != nullptr) {
        copy_text(decoder->field, PROTO_FIELD_LEN_MAX, field);
        copy_text(decoder->rule, PROTO_RULE_LEN_MAX, rule);
        copy_text(reply->violation.value, VIOLATION_VALUE_LEN_MAX - 1, value);
        reply->violation.field = decoder->field;
        reply->violation.rule = decoder->rule;
    }
    return STATUS_OK;
}

/* Converts an error reply to a status. `code` is the error's class, such as UNAVAILABLE, and `name`
 * its exact reason, such as NO_LEADER. If the reason is not a known one of that class, returns a
 * generic status of the class. */
static enum status error_status(struct slice code, struct slice name)
{
    for (int i = STATUS_OK + 1; i < STATUS_COUNT; i++) {
        enum status status = (enum status)i;
        if (slice_equal(name, slice_text(status_name(status))) &&
            slice_equal(code, slice_text(api_error_name(status_api_error(status))))) {
            return status;
        }
    }
    const enum status of_code[] = {STATUS_INVALID, STATUS_BUSY,         STATUS_UNKNOWN,
                                   STATUS_DENIED,  STATUS_INCOMPATIBLE, STATUS_INTERNAL};
    for (size_t i = 0; i < sizeof of_code / sizeof of_code[0]; i++) {
        if (slice_equal(code, slice_text(api_error_name(status_api_error(of_code[i]))))) {
            return of_code[i];
        }
    }
    return STATUS_UNKNOWN; /* a newer node's code: only UNKNOWN is safe to assume */
}

static void copy_text(char *to, size_t len_max, struct slice text)
{
    size_t len = min_u64(text.len, len_max);
    if (len > 0) {
        memcpy(to, text.base, len);
    }
    to[len] = '\0';
}

static bool result_read(struct proto_decoder *decoder, const msgpack_object *object,
                        struct proto_reply *reply)
{
    struct slots slots = slots_of(object, reply_names, REPLY_SLOT_NAMES);
    reply->position.index = slot_u64(&slots, REPLY_SLOT_INDEX);
    uint64_t place = slot_u64(&slots, REPLY_SLOT_PLACE);
    reply->clock_ms = slot_u64(&slots, REPLY_SLOT_CLOCK_MS);
    reply->stale = slot_bool(&slots, REPLY_SLOT_STALE);
    reply->waited_ms = slot_u64_or(&slots, REPLY_SLOT_WAITED_MS, 0);
    reply->count = slot_u64_or(&slots, REPLY_SLOT_COUNT, 0);
    reply->set_version = slot_u64_or(&slots, REPLY_SLOT_SET_VERSION, 0);
    reply->list_again = slot_bool(&slots, REPLY_SLOT_LIST_AGAIN);
    reply->more = slot_bool(&slots, REPLY_SLOT_MORE);
    reply->data = slot_slice(&slots, REPLY_SLOT_DATA);
    const msgpack_object_array *outcomes = slot_array(&slots, REPLY_SLOT_OUTCOMES);
    const msgpack_object_array *departures = slot_array(&slots, REPLY_SLOT_DEPARTURES);
    const msgpack_object_array *leases = slot_array(&slots, REPLY_SLOT_LEASES);
    enum proto_shape shape = proto_method_spec(reply->method)->shape;
    enum reply_slot rows_slot = shape == PROTO_SHAPE_INVITES      ? REPLY_SLOT_INVITES
                                : shape == PROTO_SHAPE_NAMESPACES ? REPLY_SLOT_NAMESPACES
                                : shape == PROTO_SHAPE_POLICY     ? REPLY_SLOT_POLICY
                                : shape == PROTO_SHAPE_QUEUES     ? REPLY_SLOT_QUEUES
                                                                  : REPLY_SLOT_MEMBERS;
    const msgpack_object_array *rows = slot_array(&slots, rows_slot);
    for (int i = REPLY_SLOT_OUTCOMES; i < REPLY_SLOT_NAMES; i++) {
        bool needed = proto_reply_requires(reply->method, (enum reply_slot)i);
        slots.failed = slots.failed || (needed && slots.values[i] == nullptr);
    }
    if (slots.failed || place > UINT32_MAX) {
        return false;
    }
    reply->position.place = (uint32_t)place;
    const msgpack_object *fields = slots.values[REPLY_SLOT_FIELDS];
    if (fields != nullptr) {
        if (fields->type != MSGPACK_OBJECT_MAP) {
            return false;
        }
        reply->field_count = fields->via.map.size;
        decoder->fields = proto_reserve(decoder->fields, &decoder->field_cap, reply->field_count,
                                        sizeof *decoder->fields);
        reply->fields = decoder->fields;
        if (!fields_read(fields, decoder->fields)) {
            return false;
        }
    }
    return (outcomes == nullptr || outcomes_read(decoder, outcomes, reply)) &&
           (departures == nullptr || departures_read(decoder, departures, reply)) &&
           (leases == nullptr || leases_read(decoder, leases, reply)) &&
           (rows == nullptr || rows_read(decoder, rows, reply)) &&
           (slots.values[REPLY_SLOT_NOTES] == nullptr || proto_why_read(decoder, object, reply)) &&
           (shape != PROTO_SHAPE_DESCRIPTION || proto_description_read(decoder, object, reply));
}

static bool outcomes_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                          struct proto_reply *reply)
{
    decoder->outcomes = proto_reserve(decoder->outcomes, &decoder->outcome_cap, array->size,
                                      sizeof *decoder->outcomes);
    for (uint32_t i = 0; i < array->size; i++) {
        if (!outcome_read(&array->ptr[i], reply, &decoder->outcomes[i])) {
            return false;
        }
    }
    reply->outcomes = decoder->outcomes;
    reply->outcome_count = array->size;
    return true;
}

static bool outcome_read(const msgpack_object *object, const struct proto_reply *reply,
                         struct keyed_outcome *keyed)
{
    struct slots slots = slots_of(object, outcome_names, OUTCOME_SLOT_NAMES);
    *keyed = (struct keyed_outcome){0};
    struct outcome *outcome = &keyed->outcome;
    bool known = outcome_kind_of(slot_slice(&slots, OUTCOME_SLOT_OUTCOME), &outcome->kind);
    keyed->position.index = slot_u64_or(&slots, OUTCOME_SLOT_INDEX, reply->position.index);
    uint64_t place = slot_u64_or(&slots, OUTCOME_SLOT_PLACE, reply->position.place);
    keyed->clock_ms = slot_u64_or(&slots, OUTCOME_SLOT_CLOCK_MS, reply->clock_ms);
    bool leased = outcome->kind == OUTCOME_KIND_GRANTED || outcome->kind == OUTCOME_KIND_RENEWED ||
                  outcome->kind == OUTCOME_KIND_REESTABLISHED;
    outcome->token = leased ? slot_u64(&slots, OUTCOME_SLOT_TOKEN) : 0;
    uint64_t ms_left = leased ? slot_u64(&slots, OUTCOME_SLOT_MS_LEFT) : 0;
    outcome->held_before = slot_bool(&slots, OUTCOME_SLOT_HELD_BEFORE);
    outcome->grace_ms_left = slot_u64_or(&slots, OUTCOME_SLOT_GRACE_MS_LEFT, 0);
    if (slots.values[OUTCOME_SLOT_LIMIT] != nullptr) {
        known = limit_kind_of(slot_slice(&slots, OUTCOME_SLOT_LIMIT), &outcome->limit) && known;
    }
    if (!known || slots.failed || place > UINT32_MAX) {
        return false;
    }
    keyed->position.place = (uint32_t)place;
    if (leased && !add_u64(keyed->clock_ms, ms_left, &outcome->expiry_ms)) {
        return false;
    }
    if (outcome->kind == OUTCOME_KIND_FULL &&
        !blocked_read(slots.values[OUTCOME_SLOT_BLOCKED], &outcome->blocked)) {
        return false;
    }
    const msgpack_object *holder = slots.values[OUTCOME_SLOT_HOLDER];
    return holder == nullptr || holder_read(holder, &outcome->holder);
}

static bool holder_read(const msgpack_object *object, struct holder *holder)
{
    struct slots slots = slots_of(object, holder_names, HOLDER_SLOT_NAMES);
    holder->owner = slot_slice(&slots, HOLDER_SLOT_OWNER);
    bool known = lease_state_of(slot_slice(&slots, HOLDER_SLOT_STATE), &holder->state);
    holder->token = slot_u64(&slots, HOLDER_SLOT_TOKEN);
    holder->ms_left = slot_u64(&slots, HOLDER_SLOT_MS_LEFT);
    return known && !slots.failed && holder->owner.base != nullptr;
}

static bool blocked_read(const msgpack_object *object, struct blocked *blocked)
{
    struct slots slots = slots_of(object, blocked_names, BLOCKED_SLOT_NAMES);
    blocked->key = slot_slice(&slots, BLOCKED_SLOT_KEY);
    blocked->used = slot_u64(&slots, BLOCKED_SLOT_USED);
    blocked->limit = slot_u64(&slots, BLOCKED_SLOT_LIMIT);
    blocked->waiting = slot_u64(&slots, BLOCKED_SLOT_WAITING);
    return !slots.failed && blocked->key.base != nullptr;
}

static bool departures_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                            struct proto_reply *reply)
{
    decoder->departures = proto_reserve(decoder->departures, &decoder->departure_cap, array->size,
                                        sizeof *decoder->departures);
    for (uint32_t i = 0; i < array->size; i++) {
        struct slots slots = slots_of(&array->ptr[i], departure_names, DEPARTURE_SLOT_NAMES);
        struct departure *departure = &decoder->departures[i];
        departure->key = slot_slice(&slots, DEPARTURE_SLOT_KEY);
        departure->token = slot_u64(&slots, DEPARTURE_SLOT_TOKEN);
        bool known = end_reason_of(slot_slice(&slots, DEPARTURE_SLOT_REASON), &departure->reason);
        if (!known || slots.failed || departure->key.base == nullptr) {
            return false;
        }
    }
    reply->departures = decoder->departures;
    reply->departure_count = array->size;
    return true;
}

static bool leases_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                        struct proto_reply *reply)
{
    decoder->leases =
        proto_reserve(decoder->leases, &decoder->lease_cap, array->size, sizeof *decoder->leases);
    for (uint32_t i = 0; i < array->size; i++) {
        decoder->leases[i] = (struct lease_view){0};
        if (array->ptr[i].type != MSGPACK_OBJECT_NIL &&
            !lease_read(&array->ptr[i], reply->clock_ms, &decoder->leases[i])) {
            return false;
        }
    }
    reply->leases = decoder->leases;
    reply->lease_count = array->size;
    return true;
}

static bool lease_read(const msgpack_object *object, uint64_t clock_ms, struct lease_view *lease)
{
    struct slots slots = slots_of(object, lease_names, LEASE_SLOT_NAMES);
    lease->ns = slot_slice(&slots, LEASE_SLOT_NS);
    lease->key = slot_slice(&slots, LEASE_SLOT_KEY);
    lease->owner = slot_slice(&slots, LEASE_SLOT_OWNER);
    bool known = lease_state_of(slot_slice(&slots, LEASE_SLOT_STATE), &lease->state);
    lease->ttl_ms = slot_u64(&slots, LEASE_SLOT_TTL_MS);
    uint64_t ms_left = slot_u64(&slots, LEASE_SLOT_MS_LEFT);
    lease->token = slot_u64(&slots, LEASE_SLOT_TOKEN);
    lease->since_ms = slot_u64(&slots, LEASE_SLOT_SINCE_MS);
    lease->meta = slot_slice(&slots, LEASE_SLOT_META);
    lease->identity = slot_slice(&slots, LEASE_SLOT_IDENTITY);
    return known && !slots.failed && lease->ns.base != nullptr && lease->key.base != nullptr &&
           lease->owner.base != nullptr && add_u64(clock_ms, ms_left, &lease->expiry_ms);
}

/* Decodes an array of maps of equal size into reply->fields, row after row. Returns false if it is
 * malformed. */
static bool rows_read(struct proto_decoder *decoder, const msgpack_object_array *array,
                      struct proto_reply *reply)
{
    uint32_t row_len = 0;
    for (uint32_t i = 0; i < array->size; i++) {
        const msgpack_object *row = &array->ptr[i];
        if (row->type != MSGPACK_OBJECT_MAP || row->via.map.size == 0 ||
            (i > 0 && row->via.map.size != row_len)) {
            return false;
        }
        row_len = row->via.map.size;
    }
    uint32_t count = array->size * row_len; /* bounded by the items of a message */
    decoder->fields =
        proto_reserve(decoder->fields, &decoder->field_cap, count, sizeof *decoder->fields);
    for (uint32_t i = 0; i < array->size; i++) {
        if (!fields_read(&array->ptr[i], &decoder->fields[i * row_len])) {
            return false;
        }
    }
    reply->fields = decoder->fields;
    reply->field_count = count;
    reply->row_len = row_len;
    return true;
}

/* Decodes each pair of a map into one element of `fields`. Returns false if a pair is malformed. */
static bool fields_read(const msgpack_object *object, struct proto_field *fields)
{
    for (uint32_t i = 0; i < object->via.map.size; i++) {
        const msgpack_object_kv *pair = &object->via.map.ptr[i];
        struct proto_field *field = &fields[i];
        *field = (struct proto_field){0};
        if (!proto_slice_of(&pair->key, &field->name)) {
            return false;
        }
        if (pair->val.type == MSGPACK_OBJECT_POSITIVE_INTEGER) {
            field->kind = PROTO_VALUE_KIND_U64;
            field->number = pair->val.via.u64;
        } else if (pair->val.type == MSGPACK_OBJECT_BOOLEAN) {
            field->kind = PROTO_VALUE_KIND_BOOL;
            field->number = pair->val.via.boolean ? 1 : 0;
        } else if (proto_slice_of(&pair->val, &field->text)) {
            field->kind = PROTO_VALUE_KIND_TEXT;
        } else {
            return false;
        }
    }
    return true;
}

static bool change_read(const msgpack_object *object, struct change *change)
{
    *change = (struct change){0}; /* some members are never sent */
    struct slots slots = slots_of(object, change_names, CHANGE_SLOT_NAMES);
    bool known = change_kind_of(slot_slice(&slots, CHANGE_SLOT_CHANGE), &change->kind);
    known = lease_state_of(slot_slice(&slots, CHANGE_SLOT_STATE), &change->state) && known;
    change->ns = slot_slice(&slots, CHANGE_SLOT_NS);
    change->key = slot_slice(&slots, CHANGE_SLOT_KEY);
    change->owner = slot_slice(&slots, CHANGE_SLOT_OWNER);
    change->previous_owner = slot_slice(&slots, CHANGE_SLOT_PREVIOUS_OWNER);
    change->token = slot_u64(&slots, CHANGE_SLOT_TOKEN);
    change->position.index = slot_u64(&slots, CHANGE_SLOT_INDEX);
    uint64_t place = slot_u64(&slots, CHANGE_SLOT_PLACE);
    change->position.place = (uint32_t)place;
    return known && !slots.failed && change->position.index >= 1 && place <= UINT32_MAX &&
           change->ns.len >= 1 && change->ns.len <= NAMESPACE_LEN_MAX && change->key.len >= 1 &&
           change->key.len <= KEY_LEN_MAX && change->owner.len <= OWNER_LEN_MAX &&
           change->owner.base != nullptr && change->previous_owner.len <= OWNER_LEN_MAX;
}
