/* Encodes replies and change notifications. reply_decode.c is the other direction.
 *
 * A reply is a map of names, so that a newer node can add names that an older client ignores. An
 * outcome omits its position and clock if they equal the reply's. An expiry is sent as the time
 * left at the reply's clock, since the client has no cluster clock. */
#include "client/protocol/protocol.h"

#include <msgpack.h>

#include "client/protocol/protocol_internal.h"

static void pack_error(struct proto_map *error, const struct proto_reply *reply);
static void pack_result(struct proto_map *map, const struct proto_reply *reply);
static void pack_rows(struct proto_map *map, const char *name, const struct proto_reply *reply);
static void pack_outcome(struct buf *out, msgpack_packer *packer, const struct proto_reply *reply,
                         const struct keyed_outcome *keyed);
static void pack_holder(struct proto_map *outcome, const struct holder *holder);
static void pack_blocked(struct proto_map *outcome, const struct blocked *blocked);
static void pack_sets(struct proto_map *map, const struct proto_reply *reply);
static void pack_lease(struct buf *out, msgpack_packer *packer, const struct lease_view *lease,
                       uint64_t clock_ms);
static void pack_fields(msgpack_packer *packer, const struct proto_field *fields, uint32_t count);
static void pack_change(struct buf *out, msgpack_packer *packer, const struct change *change);

void proto_encode_reply(const struct proto_reply *reply, struct buf *out)
{
    msgpack_packer packer;
    msgpack_packer_init(&packer, out, buf_write_cb);
    (void)msgpack_pack_array(&packer, 4);
    (void)msgpack_pack_uint64(&packer, PROTO_TYPE_REPLY);
    (void)msgpack_pack_uint64(&packer, reply->id);
    if (reply->status != STATUS_OK) {
        struct proto_map error = proto_map_begin(out, &packer);
        pack_error(&error, reply);
        proto_map_end(&error);
        (void)msgpack_pack_nil(&packer);
        return;
    }
    (void)msgpack_pack_nil(&packer);
    struct proto_map map = proto_map_begin(out, &packer);
    pack_result(&map, reply);
    proto_map_end(&map);
}

void proto_encode_changes(const struct proto_changes *changes, struct buf *out)
{
    msgpack_packer packer;
    msgpack_packer_init(&packer, out, buf_write_cb);
    (void)msgpack_pack_array(&packer, 3);
    (void)msgpack_pack_uint64(&packer, PROTO_TYPE_NOTIFICATION);
    proto_pack_text(&packer, slice_text(PROTO_CHANGES));
    struct proto_map map = proto_map_begin(out, &packer);
    proto_map_u64(&map, "id", changes->id);
    proto_map_optional_bytes(&map, "resume", changes->resume);
    proto_map_name(&map, "changes");
    (void)msgpack_pack_array(&packer, changes->change_count);
    for (uint32_t i = 0; i < changes->change_count; i++) {
        pack_change(out, &packer, &changes->changes[i]);
    }
    proto_map_end(&map);
}

size_t proto_reply_len_max(const struct proto_request *request)
{
    /* Upper bounds in bytes for one map of each kind, with its names, headers and numbers. An error
     * with its value is smaller than `base`. */
    const size_t why_rows = request->why ? WHY_ROWS_MAX : request->why_token != 0 ? 8 : 0;
    const size_t base = 512 + why_rows * WHY_ROW_LEN_MAX;
    const size_t outcome = 256 + OWNER_LEN_MAX;
    const size_t departure = 64 + KEY_LEN_MAX;
    const size_t lease = 192 + NAMESPACE_LEN_MAX + OWNER_LEN_MAX + META_LEN_MAX + IDENTITY_LEN_MAX;
    const size_t row = 128; /* an id and three numbers with their names */
    const size_t share = 192 + 2 * KEY_LEN_MAX + OWNER_LEN_MAX;
    const size_t page = request->limit == 0 ? LIST_PAGE_MAX : request->limit;
    size_t len = base;
    switch (proto_method_spec(request->method)->shape) {
    case PROTO_SHAPE_OUTCOMES:
        /* Only a request of one key can be FULL, which names another key. */
        return base + KEY_LEN_MAX + request->op.key_count * outcome;
    case PROTO_SHAPE_SET:
        return base + DEPARTURES_MAX_MAX * departure;
    case PROTO_SHAPE_OWNERS:
        for (uint32_t i = 0; i < request->op.key_count; i++) {
            len += lease + request->op.keys[i].key.len;
        }
        return len;
    case PROTO_SHAPE_PAGE:
        return base + page * (lease + KEY_LEN_MAX);
    case PROTO_SHAPE_DESCRIPTION:
        return base + lease + KEY_LEN_MAX + (PERMITS_MAX + page) * share;
    case PROTO_SHAPE_QUEUES:
        return base + page * (row + KEY_LEN_MAX);
    case PROTO_SHAPE_REPORT:
    case PROTO_SHAPE_MEMBERS:
    case PROTO_SHAPE_POLICY:
        return MESSAGE_LEN_MAX;
    case PROTO_SHAPE_INVITES:
        return base + INVITES_MAX * row;
    case PROTO_SHAPE_NAMESPACES:
        return base + PROTO_NAMESPACES_MAX * (row + NAMESPACE_LEN_MAX);
    case PROTO_SHAPE_FIELDS:
        return base + 4096;
    case PROTO_SHAPE_PART:
        return base + PROTO_PART_LEN_MAX;
    case PROTO_SHAPE_NONE:
    case PROTO_SHAPE_COUNT:
    case PROTO_SHAPE_LIST_AGAIN:
        return base;
    }
    CHECK(false);
    return 0;
}

bool proto_reply_requires(enum proto_method method, enum reply_slot slot)
{
#define SLOT(name) (1u << REPLY_SLOT_##name)
    static const uint32_t slots[] = {
        [PROTO_SHAPE_NONE] = 0,
        [PROTO_SHAPE_OUTCOMES] = SLOT(OUTCOMES),
        [PROTO_SHAPE_SET] = SLOT(COUNT) | SLOT(SET_VERSION) | SLOT(DEPARTURES),
        [PROTO_SHAPE_COUNT] = SLOT(COUNT),
        [PROTO_SHAPE_OWNERS] = SLOT(LEASES),
        [PROTO_SHAPE_PAGE] = SLOT(LEASES),
        [PROTO_SHAPE_FIELDS] = SLOT(FIELDS),
        [PROTO_SHAPE_REPORT] = SLOT(FIELDS),
        [PROTO_SHAPE_MEMBERS] = SLOT(MEMBERS),
        [PROTO_SHAPE_INVITES] = SLOT(INVITES),
        [PROTO_SHAPE_NAMESPACES] = SLOT(NAMESPACES),
        [PROTO_SHAPE_DESCRIPTION] = SLOT(LEASES),
        [PROTO_SHAPE_QUEUES] = SLOT(QUEUES),
        [PROTO_SHAPE_POLICY] = SLOT(POLICY),
        [PROTO_SHAPE_PART] = SLOT(FIELDS) | SLOT(DATA),
        [PROTO_SHAPE_LIST_AGAIN] = SLOT(LIST_AGAIN),
    };
#undef SLOT
    enum proto_shape shape = proto_method_spec(method)->shape;
    CHECK((size_t)shape < sizeof slots / sizeof slots[0]);
    return (slots[shape] >> slot & 1) != 0;
}

static void pack_error(struct proto_map *error, const struct proto_reply *reply)
{
    enum api_error code = status_api_error(reply->status);
    proto_map_word(error, "code", api_error_name(code));
    proto_map_word(error, "status", status_name(reply->status));
    proto_map_text(error, "message", slice_text(status_text(reply->status)));
    proto_map_optional_text(error, "detail", reply->detail);
    if (reply->status == STATUS_OVERTAKEN) {
        proto_map_u64(error, "index", reply->position.index);
    }
    if (reply->violation.field != nullptr) {
        proto_map_text(error, "field", slice_text(reply->violation.field));
        proto_map_text(error, "value", slice_text(reply->violation.value));
        proto_map_text(error, "rule",
                       slice_text(reply->violation.rule == nullptr ? "" : reply->violation.rule));
    }
}

static void pack_result(struct proto_map *map, const struct proto_reply *reply)
{
    msgpack_packer *packer = map->packer;
    proto_map_u64(map, "index", reply->position.index);
    proto_map_u64(map, "place", reply->position.place);
    proto_map_u64(map, "clock_ms", reply->clock_ms);
    if (reply->stale) {
        proto_map_bool(map, "stale", true);
    }
    if (reply->waited_ms != 0) {
        proto_map_u64(map, "waited_ms", reply->waited_ms);
    }
    if (proto_reply_requires(reply->method, REPLY_SLOT_OUTCOMES)) {
        proto_map_name(map, "outcomes");
        (void)msgpack_pack_array(packer, reply->outcome_count);
        for (uint32_t i = 0; i < reply->outcome_count; i++) {
            pack_outcome(map->out, packer, reply, &reply->outcomes[i]);
        }
    }
    pack_sets(map, reply);
    if (proto_reply_requires(reply->method, REPLY_SLOT_LEASES)) {
        proto_map_name(map, "leases");
        (void)msgpack_pack_array(packer, reply->lease_count);
        for (uint32_t i = 0; i < reply->lease_count; i++) {
            pack_lease(map->out, packer, &reply->leases[i], reply->clock_ms);
        }
    }
    if (reply->more) {
        proto_map_bool(map, "more", true);
    }
    if (proto_reply_requires(reply->method, REPLY_SLOT_FIELDS)) {
        proto_map_name(map, "fields");
        pack_fields(packer, reply->fields, reply->field_count);
    }
    if (proto_reply_requires(reply->method, REPLY_SLOT_MEMBERS)) {
        pack_rows(map, "members", reply);
    } else if (proto_reply_requires(reply->method, REPLY_SLOT_INVITES)) {
        pack_rows(map, "invites", reply);
    } else if (proto_reply_requires(reply->method, REPLY_SLOT_NAMESPACES)) {
        pack_rows(map, "namespaces", reply);
    } else if (proto_reply_requires(reply->method, REPLY_SLOT_POLICY)) {
        pack_rows(map, "policy", reply);
    } else if (proto_reply_requires(reply->method, REPLY_SLOT_QUEUES)) {
        pack_rows(map, "queues", reply);
    } else if (reply->method == PROTO_METHOD_DESCRIBE) {
        proto_map_description(map, reply);
    }
    if (proto_reply_requires(reply->method, REPLY_SLOT_DATA)) {
        proto_map_name(map, "data");
        proto_pack_bytes(packer, reply->data);
    }
    if (reply->why != nullptr) {
        proto_map_why(map, reply);
    }
}

static void pack_rows(struct proto_map *map, const char *name, const struct proto_reply *reply)
{
    CHECK(reply->row_len > 0 ? reply->field_count % reply->row_len == 0 : reply->field_count == 0);
    uint32_t rows = reply->row_len == 0 ? 0 : reply->field_count / reply->row_len;
    proto_map_name(map, name);
    (void)msgpack_pack_array(map->packer, rows);
    for (uint32_t i = 0; i < rows; i++) {
        pack_fields(map->packer, &reply->fields[i * reply->row_len], reply->row_len);
    }
}

static void pack_outcome(struct buf *out, msgpack_packer *packer, const struct proto_reply *reply,
                         const struct keyed_outcome *keyed)
{
    const struct outcome *outcome = &keyed->outcome;
    struct proto_map map = proto_map_begin(out, packer);
    proto_map_word(&map, "outcome", outcome_kind_name(outcome->kind));
    bool lease = outcome->kind == OUTCOME_KIND_GRANTED || outcome->kind == OUTCOME_KIND_RENEWED ||
                 outcome->kind == OUTCOME_KIND_REESTABLISHED;
    if (lease) {
        proto_map_u64(&map, "token", outcome->token);
        proto_map_u64(&map, "ms_left", sub_or_zero_u64(outcome->expiry_ms, keyed->clock_ms));
    }
    if (outcome->held_before) {
        proto_map_bool(&map, "held_before", true);
    }
    pack_holder(&map, &outcome->holder);
    if (outcome->kind == OUTCOME_KIND_GRACE) {
        proto_map_u64(&map, "grace_ms_left", outcome->grace_ms_left);
    }
    if (outcome->kind == OUTCOME_KIND_FULL) {
        pack_blocked(&map, &outcome->blocked);
    }
    if (outcome->limit != LIMIT_KIND_NONE) {
        proto_map_word(&map, "limit", limit_kind_name(outcome->limit));
    }
    if (keyed->position.index != reply->position.index) {
        proto_map_u64(&map, "index", keyed->position.index);
    }
    if (keyed->position.place != reply->position.place) {
        proto_map_u64(&map, "place", keyed->position.place);
    }
    if (keyed->clock_ms != reply->clock_ms) {
        proto_map_u64(&map, "clock_ms", keyed->clock_ms);
    }
    proto_map_end(&map);
}

static void pack_holder(struct proto_map *outcome, const struct holder *holder)
{
    if (holder->owner.base == nullptr) {
        return;
    }
    proto_map_name(outcome, "holder");
    struct proto_map map = proto_map_begin(outcome->out, outcome->packer);
    proto_map_text(&map, "owner", holder->owner);
    proto_map_word(&map, "state", lease_state_name(holder->state));
    proto_map_u64(&map, "token", holder->token);
    proto_map_u64(&map, "ms_left", holder->ms_left);
    proto_map_end(&map);
}

static void pack_blocked(struct proto_map *outcome, const struct blocked *blocked)
{
    proto_map_name(outcome, "blocked");
    struct proto_map map = proto_map_begin(outcome->out, outcome->packer);
    proto_map_text(&map, "key", blocked->key);
    proto_map_u64(&map, "used", blocked->used);
    proto_map_u64(&map, "limit", blocked->limit);
    proto_map_u64(&map, "waiting", blocked->waiting);
    proto_map_end(&map);
}

/* Writes the reply entries of methods that act on many leases at once, such as renew_all: the
 * count, the flag `list_again`, the version of the owner's set of leases, and the leases that the
 * owner has lost. */
static void pack_sets(struct proto_map *map, const struct proto_reply *reply)
{
    if (proto_reply_requires(reply->method, REPLY_SLOT_COUNT)) {
        proto_map_u64(map, "count", reply->count);
    }
    if (proto_reply_requires(reply->method, REPLY_SLOT_LIST_AGAIN)) {
        proto_map_bool(map, "list_again", reply->list_again);
    }
    if (!proto_reply_requires(reply->method, REPLY_SLOT_SET_VERSION)) {
        return;
    }
    proto_map_u64(map, "set_version", reply->set_version);
    if (reply->list_again) {
        proto_map_bool(map, "list_again", true);
    }
    proto_map_name(map, "departures");
    (void)msgpack_pack_array(map->packer, reply->departure_count);
    for (uint32_t i = 0; i < reply->departure_count; i++) {
        const struct departure *departure = &reply->departures[i];
        struct proto_map one = proto_map_begin(map->out, map->packer);
        proto_map_text(&one, "key", departure->key);
        proto_map_u64(&one, "token", departure->token);
        proto_map_word(&one, "reason", end_reason_name(departure->reason));
        proto_map_end(&one);
    }
}

static void pack_lease(struct buf *out, msgpack_packer *packer, const struct lease_view *lease,
                       uint64_t clock_ms)
{
    if (lease->key.base == nullptr) {
        (void)msgpack_pack_nil(packer);
        return;
    }
    struct proto_map map = proto_map_begin(out, packer);
    proto_map_text(&map, "ns", lease->ns);
    proto_map_text(&map, "key", lease->key);
    proto_map_text(&map, "owner", lease->owner);
    proto_map_word(&map, "state", lease_state_name(lease->state));
    proto_map_u64(&map, "ttl_ms", lease->ttl_ms);
    proto_map_u64(&map, "ms_left", sub_or_zero_u64(lease->expiry_ms, clock_ms));
    proto_map_u64(&map, "token", lease->token);
    proto_map_u64(&map, "since_ms", lease->since_ms);
    proto_map_optional_bytes(&map, "meta", lease->meta);
    proto_map_optional_bytes(&map, "identity", lease->identity);
    proto_map_end(&map);
}

static void pack_fields(msgpack_packer *packer, const struct proto_field *fields, uint32_t count)
{
    (void)msgpack_pack_map(packer, count);
    for (uint32_t i = 0; i < count; i++) {
        proto_pack_text(packer, fields[i].name);
        switch (fields[i].kind) {
        case PROTO_VALUE_KIND_U64:
            (void)msgpack_pack_uint64(packer, fields[i].number);
            break;
        case PROTO_VALUE_KIND_TEXT:
            proto_pack_text(packer, fields[i].text);
            break;
        case PROTO_VALUE_KIND_BOOL:
            (void)(fields[i].number != 0 ? msgpack_pack_true(packer) : msgpack_pack_false(packer));
            break;
        }
    }
}

static void pack_change(struct buf *out, msgpack_packer *packer, const struct change *change)
{
    struct proto_map map = proto_map_begin(out, packer);
    proto_map_word(&map, "change", change_kind_name(change->kind));
    proto_map_text(&map, "ns", change->ns);
    proto_map_text(&map, "key", change->key);
    proto_map_text(&map, "owner", change->owner);
    proto_map_optional_text(&map, "previous_owner", change->previous_owner);
    proto_map_word(&map, "state", lease_state_name(change->state));
    proto_map_u64(&map, "token", change->token);
    proto_map_u64(&map, "index", change->position.index);
    proto_map_u64(&map, "place", change->position.place);
    proto_map_end(&map);
}
