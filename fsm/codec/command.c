/* Validates operations field by field.
 *
 * A field that an operation does not use must be zero. A caller that sets `destroy` on a take
 * expects something that would not happen, so it gets an error. The grace period is checked here
 * against the largest possible retention of tombstones. The state machine knows the configured
 * retention, and rejects a longer grace period with STATUS_INVALID under the same field and
 * rule. */
#include "fsm/codec/command.h"

#include <stddef.h>

#include "fsm/base/utf8.h"
#include "fsm/codec/policy.h"

/* Upper bound of the settings that limit the number of leases and of records of ended leases.
 * Memory runs out long before this bound is reached. */
#define ENTRIES_MAX_MAX 100000000ull

/* Upper bound of the settings that limit the permits and the tickets of one key. One command may
 * have to remove all of them. */
#define SHARES_PER_KEY_MAX 50000ull

/* The allowed range of a setting, and the error message for a value outside it. */
struct setting_range {
    const char *rule;
    uint64_t min;
    uint64_t max;
};

/* The range of each setting, in the order of the fields of struct settings. */
static const struct setting_range setting_ranges[SETTINGS_COUNT] = {
    {"must be 1..100000000", 1, ENTRIES_MAX_MAX},
    {"must be 0..100000000, 0 for none", 0, ENTRIES_MAX_MAX},
    {"must be 1..100000000", 1, ENTRIES_MAX_MAX},
    {"must be a whole number of milliseconds in 1..86400000 (1ms..24h)", 1,
     TOMBSTONE_RETENTION_MS_MAX},
    {"must be 1..1024", 1, DEPARTURES_MAX_MAX},
    {"must be 1..1000000", 1, 1000000},
    {"must be a whole number of milliseconds in 1..86400000 (1ms..24h)", 1, 86400000},
    {"must be 1..1000", 1, REMOVAL_SLICE_DEFAULT},
    {RULE_VOTERS, 1, 5},
    {RULE_STANDBYS, 0, STANDBYS_WANTED_MAX},
    {RULE_REPLACE_AFTER_MS, REPLACE_AFTER_MS_MIN, REPLACE_AFTER_MS_MAX},
    {"must be 1..50000", 1, SHARES_PER_KEY_MAX},
    {"must be 1..50000", 1, SHARES_PER_KEY_MAX},
    {"must be 1..1000000", 1, 1000000},
};
#define SETTING_VOTERS_WANTED (offsetof(struct settings, voters_wanted) / sizeof(uint64_t))

/* Which fields the keys of an operation may carry. */
struct item_shape {
    bool guard;
    bool attachments; /* true if a key may carry metadata and an identity */
};

static enum status op_flags_validate(const struct op *op, struct violation *out_violation);
static enum status redis_validate(const struct op *op, struct violation *out_violation);
static bool op_can_grant(const struct op *op);
static enum status op_permits_validate(const struct op *op, struct violation *out_violation);
static enum status permit_validate(const struct permit *permit, struct violation *out_violation);
static enum status caller_op_validate(const struct op *op, uint32_t fields,
                                      struct violation *out_violation);
static enum status cluster_op_validate(const struct op *op, uint32_t fields,
                                       struct violation *out_violation);
static enum status flags_validate(const struct op *op, uint32_t fields,
                                  struct violation *out_violation);
static enum status keys_validate(const struct op *op, uint32_t fields,
                                 struct violation *out_violation);
static enum status item_validate(const struct item_shape *shape, const struct key_item *item,
                                 struct violation *out_violation);
static enum status identity_validate(const struct op *op, struct violation *out_violation);
static enum status floor_validate(const struct op *op, struct violation *out_violation);
static enum status bootstrap_validate(const struct op *op, struct violation *out_violation);
static enum status configure_validate(const struct op *op, struct violation *out_violation);
static enum status invite_validate(const struct op *op, struct violation *out_violation);
static enum status setting_validate(unsigned idx, uint64_t value, struct violation *out_violation);
static enum status text_validate(const char *field, struct slice text, size_t len_max,
                                 const char *rule, struct violation *out_violation);
static enum status refuse_field(const char *field, struct slice value, const char *rule,
                                struct violation *out_violation);
static enum status refuse_u64(const char *field, uint64_t value, const char *rule,
                              struct violation *out_violation);

enum status op_validate(const struct op *op, struct violation *out_violation)
{
    if (op_flags(op) != 0 && op_flags_validate(op, out_violation) != STATUS_OK) {
        return STATUS_INVALID;
    }
    if (op_kind_format((uint64_t)op->kind) == 0) {
        return refuse_u64("operation", (uint64_t)op->kind, "must be one of the known operations",
                          out_violation);
    }
    uint32_t fields = op_spec(op->kind)->fields;
    return (fields & OP_FIELD_NS) != 0 ? caller_op_validate(op, fields, out_violation)
                                       : cluster_op_validate(op, fields, out_violation);
}

enum status namespace_validate(struct slice ns, struct violation *out_violation)
{
    bool fine = ns.len >= 1 && ns.len <= NAMESPACE_LEN_MAX;
    for (size_t i = 0; fine && i < ns.len; i++) {
        uint8_t byte = ns.base[i];
        fine = (byte >= 'a' && byte <= 'z') || (byte >= '0' && byte <= '9') || byte == '.' ||
               byte == '_' || byte == ':' || byte == '-';
    }
    return fine ? STATUS_OK : refuse_field("namespace", ns, RULE_NAMESPACE, out_violation);
}

bool redis_namespace(struct slice ns)
{
    static const char prefix[] = "redis:";
    const size_t at = sizeof prefix - 1;
    if (ns.len <= at || ns.len > at + 2 || memcmp(ns.base, prefix, at) != 0) {
        return false;
    }
    uint8_t last = ns.base[ns.len - 1];
    return ns.len == at + 1 ? last >= '0' && last <= '9'
                            : ns.base[at] == '1' && last >= '0' && last <= '5';
}

enum status key_validate(struct slice key, struct violation *out_violation)
{
    return text_validate("key", key, KEY_LEN_MAX, RULE_KEY, out_violation);
}

enum status owner_validate(struct slice owner, struct violation *out_violation)
{
    return text_validate("owner", owner, OWNER_LEN_MAX, RULE_OWNER, out_violation);
}

enum status permits_validate(struct slice key, const struct permit *permits, uint32_t count,
                             struct violation *out_violation)
{
    if (count > PERMITS_MAX) {
        return refuse_u64("permits", count, RULE_PERMITS, out_violation);
    }
    for (uint32_t i = 0; i < count; i++) {
        if (permit_validate(&permits[i], out_violation) != STATUS_OK) {
            return STATUS_INVALID;
        }
        if (slice_equal(permits[i].key, key)) {
            return refuse_field("key", key, RULE_PERMIT_OWN_KEY, out_violation);
        }
        for (uint32_t earlier = 0; earlier < i; earlier++) {
            if (slice_equal(permits[earlier].key, permits[i].key)) {
                return refuse_field("key", permits[i].key, RULE_PERMIT_TWICE, out_violation);
            }
        }
    }
    return STATUS_OK;
}

enum status settings_validate(const struct settings *settings, struct violation *out_violation)
{
    struct settings all = *settings;
    enum status st = STATUS_OK;
    for (unsigned i = 0; i < SETTINGS_COUNT && st == STATUS_OK; i++) {
        st = setting_validate(i, *settings_at(&all, i), out_violation);
    }
    return st;
}

struct settings settings_default(void)
{
    return (struct settings){
        .leases_max = LEASES_MAX_DEFAULT,
        .leases_per_namespace_max = 0,
        .tombstones_max = TOMBSTONES_MAX_DEFAULT,
        .tombstone_retention_ms = TOMBSTONE_RETENTION_MS_DEFAULT,
        .departures_max = DEPARTURES_MAX_DEFAULT,
        .origins_max = ORIGINS_MAX_DEFAULT,
        .origin_retention_ms = ORIGIN_RETENTION_MS_DEFAULT,
        .removal_slice = REMOVAL_SLICE_DEFAULT,
        .voters_wanted = VOTERS_WANTED_DEFAULT,
        .standbys_wanted = STANDBYS_WANTED_DEFAULT,
        .replace_after_ms = REPLACE_AFTER_MS_DEFAULT,
        .permits_per_key_max = PERMITS_PER_KEY_MAX_DEFAULT,
        .tickets_per_key_max = TICKETS_PER_KEY_MAX_DEFAULT,
        .tickets_max = TICKETS_MAX_DEFAULT,
    };
}

static enum status op_flags_validate(const struct op *op, struct violation *out_violation)
{
    if (op->add && (!op->redis || op->kind != OP_KIND_RENEW || op->reestablish)) {
        return refuse_field("add", slice_text("true"), RULE_ONLY_ADD, out_violation);
    }
    if (op->ephemeral && op->kind != OP_KIND_INVITE) {
        return refuse_field("ephemeral", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->ticket && op->kind != OP_KIND_ACQUIRE) {
        return refuse_field("ticket", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->channel.opened_ms > CLOCK_MS_MAX) {
        return refuse_u64("channel_ms", op->channel.opened_ms, RULE_CHANNEL_MS, out_violation);
    }
    if ((op->remote || op->channel.id != 0) && op->ns.base == nullptr &&
        op->kind != OP_KIND_CLOSE_CHANNEL) {
        return refuse_u64("channel", op->channel.id, RULE_NOT_HERE, out_violation);
    }
    if (op->may_be_late && (!op->remote || op->redis || op->ttl_ms == 0)) {
        return refuse_field("may_be_late", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->ordered && (!op->remote || op->redis || !op_kind_can_be_ordered(op->kind))) {
        return refuse_u64("index", op->seen.index, RULE_NOT_HERE, out_violation);
    }
    if (op->may_extend && !op_can_extend(op)) {
        return refuse_field("may_extend", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->may_share_ticket && !op->ticket) {
        return refuse_field("may_share_ticket", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->fence_permits && op->permit_count == 0) {
        return refuse_field("fence_permits", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->permit_count != 0 && op_permits_validate(op, out_violation) != STATUS_OK) {
        return STATUS_INVALID;
    }
    return op->redis ? redis_validate(op, out_violation) : STATUS_OK;
}

static enum status op_permits_validate(const struct op *op, struct violation *out_violation)
{
    if (!op_can_grant(op) || op->key_count != 1) {
        return refuse_u64("permits", op->permit_count, RULE_PERMITS_WHERE, out_violation);
    }
    if (redis_namespace(op->ns)) {
        return refuse_field("namespace", op->ns, RULE_NOT_REDIS, out_violation);
    }
    return permits_validate(op->keys[0].key, op->permits, op->permit_count, out_violation);
}

static enum status permit_validate(const struct permit *permit, struct violation *out_violation)
{
    if (permit->exclusive && permit->weight != 1) {
        return refuse_u64("weight", permit->weight, RULE_EXCLUSIVE, out_violation);
    }
    if (permit->exclusive && permit->limit != 0) {
        return refuse_u64("limit", permit->limit, RULE_EXCLUSIVE, out_violation);
    }
    if (permit->weight < 1 || permit->weight > PERMIT_WEIGHT_MAX) {
        return refuse_u64("weight", permit->weight, RULE_WEIGHT, out_violation);
    }
    if (permit->limit > PERMIT_WEIGHT_MAX) {
        return refuse_u64("limit", permit->limit, RULE_LIMIT, out_violation);
    }
    if (permit->limit != 0 && permit->weight > permit->limit) {
        return refuse_u64("weight", permit->weight, RULE_WEIGHT_FITS, out_violation);
    }
    return key_validate(permit->key, out_violation);
}

static bool op_can_grant(const struct op *op)
{
    return op->kind == OP_KIND_TAKE || op->kind == OP_KIND_CLAIM || op->kind == OP_KIND_ACQUIRE ||
           (op->kind == OP_KIND_RENEW && op->reestablish);
}

/* Validates an operation that came through the Redis port. No record of its leases is kept once
 * they end, so options that depend on such records (tombstones) are rejected. */
static enum status redis_validate(const struct op *op, struct violation *out_violation)
{
    if (op->kind != OP_KIND_TAKE && op->kind != OP_KIND_CLAIM && op->kind != OP_KIND_RENEW &&
        op->kind != OP_KIND_RELEASE && op->kind != OP_KIND_SWAP) {
        return refuse_field("redis", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (!redis_namespace(op->ns)) {
        return refuse_field("namespace", op->ns, RULE_REDIS_NAMESPACE, out_violation);
    }
    if (op->key_count != 1) {
        return refuse_u64("keys", op->key_count, RULE_ONE_KEY, out_violation);
    }
    if (op->adopt) {
        return refuse_field("adopt", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->kind == OP_KIND_SWAP && !op->keys[0].has_if_token &&
        (op->keys[0].meta.base == nullptr || op->ttl_ms == 0)) {
        return refuse_u64("ttl_ms", op->ttl_ms, "a new lease needs a value and a TTL",
                          out_violation);
    }
    if (op->reestablish && op->keys[0].has_if_token) {
        return refuse_u64("if_token", op->keys[0].if_token, RULE_NOT_HERE, out_violation);
    }
    return STATUS_OK;
}

/* Validates an operation on leases, which has a namespace. */
static enum status caller_op_validate(const struct op *op, uint32_t fields,
                                      struct violation *out_violation)
{
    enum status st = namespace_validate(op->ns, out_violation);
    if (st != STATUS_OK) {
        return st;
    }
    if (op->kind == OP_KIND_SWAP && !op->redis) {
        return refuse_field("redis", slice_text("false"), "must be true for a swap", out_violation);
    }
    if (op->kind == OP_KIND_ACQUIRE && redis_namespace(op->ns)) {
        return refuse_field("namespace", op->ns, RULE_NOT_REDIS, out_violation);
    }
    if ((fields & OP_FIELD_OWNER) != 0) {
        st = owner_validate(op->owner, out_violation);
        if (st != STATUS_OK) {
            return st;
        }
    } else if (op->owner.base != nullptr) {
        return refuse_field("owner", op->owner, RULE_NOT_HERE, out_violation);
    }
    if (op->add) {
        if (op->ttl_ms > TTL_MS_MAX) {
            return refuse_u64("ttl_ms", op->ttl_ms, RULE_ADD_MS, out_violation);
        }
    } else if ((fields & OP_FIELD_TTL_MS) != 0) {
        if ((op->ttl_ms < TTL_MS_MIN || op->ttl_ms > TTL_MS_MAX) &&
            (op->kind != OP_KIND_SWAP || op->ttl_ms != 0)) {
            return refuse_u64("ttl_ms", op->ttl_ms, RULE_TTL_MS, out_violation);
        }
    } else if (op->ttl_ms != 0) {
        return refuse_u64("ttl_ms", op->ttl_ms, RULE_NOT_HERE, out_violation);
    }
    st = flags_validate(op, fields, out_violation);
    return st != STATUS_OK ? st : keys_validate(op, fields, out_violation);
}

/* Validates an operation on the cluster itself, which has no namespace. */
static enum status cluster_op_validate(const struct op *op, uint32_t fields,
                                       struct violation *out_violation)
{
    if (op->kind == OP_KIND_CLOSE_CHANNEL && op->channel.id == 0) {
        return refuse_u64("channel", 0, RULE_CHANNEL, out_violation);
    }
    if ((fields & OP_FIELD_TARGET_ORIGIN) != 0 && op->target_origin == 0) {
        return refuse_u64("origin", 0, RULE_AT_LEAST_1, out_violation);
    }
    if ((fields & OP_FIELD_TARGET_SEQUENCE) != 0 && op->target_sequence == 0) {
        return refuse_u64("sequence", 0, RULE_AT_LEAST_1, out_violation);
    }
    struct policy_change change;
    if ((fields & OP_FIELD_ACCESS) != 0 && !policy_change_decode(op->access, &change)) {
        return refuse_u64("access", op->access.len, "must be one change of the policy",
                          out_violation);
    }
    return (fields & OP_FIELD_FIRST_SETTINGS) != 0 ? bootstrap_validate(op, out_violation)
           : (fields & OP_FIELD_SETTINGS) != 0     ? configure_validate(op, out_violation)
           : (fields & OP_FIELD_INVITE) != 0       ? invite_validate(op, out_violation)
           : (fields & OP_FIELD_CLUSTER_ID) != 0   ? identity_validate(op, out_violation)
           : (fields & OP_FIELD_TOKEN_FLOOR) != 0  ? floor_validate(op, out_violation)
                                                   : STATUS_OK;
}

static enum status flags_validate(const struct op *op, uint32_t fields,
                                  struct violation *out_violation)
{
    if (op->destroy && (fields & OP_FIELD_DESTROY) == 0) {
        return refuse_field("destroy", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->adopt && (fields & OP_FIELD_GRACE_MS) == 0) {
        return refuse_field("adopt", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (!op->adopt && op->grace_ms != 0) {
        return refuse_u64("grace_ms", op->grace_ms, RULE_ONLY_ADOPT, out_violation);
    }
    if (op->grace_ms > TOMBSTONE_RETENTION_MS_MAX) {
        return refuse_u64("grace_ms", op->grace_ms, RULE_GRACE_MS, out_violation);
    }
    if (op->reestablish && (fields & OP_FIELD_REESTABLISH) == 0) {
        return refuse_field("reestablish", slice_text("true"), RULE_NOT_HERE, out_violation);
    }
    if (op->has_set_version && (fields & OP_FIELD_SET_VERSION) == 0) {
        return refuse_u64("set_version", op->set_version, RULE_NOT_HERE, out_violation);
    }
    return STATUS_OK;
}

static enum status keys_validate(const struct op *op, uint32_t fields,
                                 struct violation *out_violation)
{
    if ((fields & (OP_FIELD_KEY | OP_FIELD_KEYS | OP_FIELD_BARE_KEYS)) == 0) {
        return op->key_count == 0 ? STATUS_OK
                                  : refuse_u64("keys", op->key_count, RULE_NOT_HERE, out_violation);
    }
    if ((fields & OP_FIELD_KEY) != 0 && op->key_count != 1) {
        return refuse_u64("keys", op->key_count, RULE_ONE_KEY, out_violation);
    }
    if (op->key_count < 1 || op->key_count > KEYS_MAX) {
        return refuse_u64("keys", op->key_count, RULE_KEYS, out_violation);
    }
    const struct item_shape items = {
        .guard = op->kind == OP_KIND_RENEW || op->kind == OP_KIND_SWAP ||
                 op->kind == OP_KIND_HEARTBEAT || op->kind == OP_KIND_RELEASE ||
                 (op->kind == OP_KIND_CLAIM && op->destroy),
        .attachments = op_can_grant(op) || op->kind == OP_KIND_SWAP,
    };
    for (uint32_t i = 0; i < op->key_count; i++) {
        enum status st = item_validate(&items, &op->keys[i], out_violation);
        if (st != STATUS_OK) {
            return st;
        }
    }
    return STATUS_OK;
}

static enum status item_validate(const struct item_shape *shape, const struct key_item *item,
                                 struct violation *out_violation)
{
    enum status st = key_validate(item->key, out_violation);
    if (st != STATUS_OK) {
        return st;
    }
    if (item->has_if_token && !shape->guard) {
        return refuse_u64("if_token", item->if_token, RULE_IF_TOKEN, out_violation);
    }
    if (item->meta.base != nullptr && !shape->attachments) {
        return refuse_field("meta", item->meta, RULE_META_WHERE, out_violation);
    }
    if (item->meta.len > META_LEN_MAX) {
        return refuse_field("meta", item->meta, RULE_META, out_violation);
    }
    if (item->identity.base != nullptr && !shape->attachments) {
        return refuse_field("identity", item->identity, RULE_META_WHERE, out_violation);
    }
    if (item->identity.len > IDENTITY_LEN_MAX) {
        return refuse_field("identity", item->identity, RULE_IDENTITY, out_violation);
    }
    return STATUS_OK;
}

/* Validates the cluster identity and the starting value of the token counter in a bootstrap,
 * restore or recover. */
static enum status identity_validate(const struct op *op, struct violation *out_violation)
{
    static const uint8_t zero[CLUSTER_ID_LEN];
    if (memcmp(op->identity.id, zero, sizeof zero) == 0) {
        return refuse_field("cluster_id", slice_from(op->identity.id, CLUSTER_ID_LEN),
                            "must not be all zero", out_violation);
    }
    if (op->identity.generation == 0) {
        return refuse_u64("generation", 0, RULE_AT_LEAST_1, out_violation);
    }
    return floor_validate(op, out_violation);
}

static enum status floor_validate(const struct op *op, struct violation *out_violation)
{
    if (op->token_floor > TOKEN_FLOOR_MAX) {
        return refuse_u64("token_floor", op->token_floor, RULE_TOKEN_FLOOR, out_violation);
    }
    return STATUS_OK;
}

/* Validates a bootstrap. The command is written in log format 1, which cannot encode the settings
 * added later, so those must have their defaults. */
static enum status bootstrap_validate(const struct op *op, struct violation *out_violation)
{
    struct settings wanted = op->settings;
    struct settings initial = settings_default();
    for (unsigned i = INITIAL_SETTINGS_COUNT; i < SETTINGS_COUNT; i++) {
        if (*settings_at(&wanted, i) != *settings_at(&initial, i)) {
            return refuse_u64(settings_name(i), *settings_at(&wanted, i), RULE_NOT_HERE,
                              out_violation);
        }
    }
    enum status st = identity_validate(op, out_violation);
    return st != STATUS_OK ? st : settings_validate(&op->settings, out_violation);
}

static enum status configure_validate(const struct op *op, struct violation *out_violation)
{
    if (op->settings_given == 0 || op->settings_given >> SETTINGS_COUNT != 0) {
        return refuse_u64("settings", op->settings_given, "must name what to change",
                          out_violation);
    }
    struct settings settings = op->settings;
    for (unsigned i = 0; i < SETTINGS_COUNT; i++) {
        uint64_t value = *settings_at(&settings, i);
        bool given = (op->settings_given >> i & 1) != 0;
        if (!given && value != 0) {
            return refuse_u64(settings_name(i), value, RULE_NOT_HERE, out_violation);
        }
        enum status st = given ? setting_validate(i, value, out_violation) : STATUS_OK;
        if (st != STATUS_OK) {
            return st;
        }
    }
    return STATUS_OK;
}

static enum status invite_validate(const struct op *op, struct violation *out_violation)
{
    size_t len = op->kind == OP_KIND_REVOKE ? INVITE_ID_LEN : INVITE_HASH_LEN;
    if (op->invite.len != len) {
        return refuse_field("invite", op->invite, "must be the hash of a secret or its beginning",
                            out_violation);
    }
    if (op->kind == OP_KIND_ADMIT && op->node_id == 0) {
        return refuse_u64("node_id", 0, RULE_AT_LEAST_1, out_violation);
    }
    if (op->kind != OP_KIND_INVITE) {
        return STATUS_OK;
    }
    if (op->ephemeral && op->uses != 0) {
        return refuse_u64("uses", op->uses, RULE_INVITE_EPHEMERAL, out_violation);
    }
    if (op->ephemeral) {
        return op->until_s == 0
                   ? STATUS_OK
                   : refuse_u64("until_s", op->until_s, RULE_INVITE_EPHEMERAL, out_violation);
    }
    if (op->uses < 1 || op->uses > INVITE_USES_MAX) {
        return refuse_u64("uses", op->uses, RULE_INVITE_USES, out_violation);
    }
    if (op->until_s <= op->now_s || op->until_s - op->now_s > INVITE_TTL_S_MAX) {
        return refuse_u64("until_s", op->until_s, RULE_INVITE_UNTIL, out_violation);
    }
    return STATUS_OK;
}

static enum status setting_validate(unsigned idx, uint64_t value, struct violation *out_violation)
{
    const struct setting_range *range = &setting_ranges[idx];
    bool even_voters = idx == SETTING_VOTERS_WANTED && value % 2 == 0;
    if (value < range->min || value > range->max || even_voters) {
        return refuse_u64(settings_name(idx), value, range->rule, out_violation);
    }
    return STATUS_OK;
}

static enum status text_validate(const char *field, struct slice text, size_t len_max,
                                 const char *rule, struct violation *out_violation)
{
    if (text.len < 1 || text.len > len_max || utf8_check(text) != UTF8_OK) {
        return refuse_field(field, text, rule, out_violation);
    }
    return STATUS_OK;
}

static enum status refuse_field(const char *field, struct slice value, const char *rule,
                                struct violation *out_violation)
{
    violation_set(out_violation, field, value, rule);
    return STATUS_INVALID;
}

static enum status refuse_u64(const char *field, uint64_t value, const char *rule,
                              struct violation *out_violation)
{
    violation_set_u64(out_violation, field, value, rule);
    return STATUS_INVALID;
}
