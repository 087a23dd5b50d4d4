/* A change writes the whole policy again and loads the result, so limits and order are checked in
 * one place for changes, snapshots and other nodes' copies. */
#include "fsm/codec/policy.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "fsm/base/mp_codec.h"
#include "fsm/codec/command.h"

#define RECORDS_MAX                                                                                \
    (POLICY_PRINCIPALS_MAX * POLICY_TOKENS_MAX + POLICY_RULES_MAX + POLICY_BINDINGS_MAX +          \
     POLICY_QUOTAS_MAX)

#define QUOTA_MAX 100000000u

#define RULE_PRINCIPAL "must be 1..64 bytes of [a-z0-9._-]"
#define RULE_PATTERN   RULE_NAMESPACE ", or the start of such a name and *"

static enum status rewrite(struct policy *policy, enum policy_mode mode,
                           const struct policy_change *change, uint32_t removed);
static bool is_replaced(const struct policy_record *record, const struct policy_change *change);
static int compare_records(const struct policy_record *a, const struct policy_record *b);
static bool within_limits(const struct policy *policy);
static void write_record(const struct policy_record *record, struct buf *out);
static struct policy_record read_record(struct mp_reader *reader);
static enum status validate_principal(struct slice name, struct violation *out_violation);
static enum status validate_rule(const struct policy_change *change,
                                 struct violation *out_violation);
static enum status validate_number(const char *field, uint64_t number, uint64_t max,
                                   const char *rule, struct violation *out_violation);
static bool has_shape(const struct policy_change *change);

void policy_deinit(struct policy *policy)
{
    buf_deinit(&policy->bytes);
    free(policy->records);
    *policy = (struct policy){0};
}

enum status policy_load(struct policy *policy, struct slice bytes)
{
    if (bytes.len == 0 || bytes.len > POLICY_LEN_MAX) {
        return STATUS_MALFORMED;
    }
    struct policy loaded = {.digest = hash64(0, bytes.base, bytes.len)};
    buf_init(&loaded.bytes, POLICY_LEN_MAX);
    buf_append(&loaded.bytes, bytes.base, bytes.len);
    struct mp_reader reader = mp_reader_of(buf_slice(&loaded.bytes));
    mp_read_array_of(&reader, 3);
    loaded.version = mp_read_u64_within(&reader, 1, INT64_MAX);
    loaded.mode = (enum policy_mode)mp_read_u64_within(&reader, 0, POLICY_MODE_ENFORCE);
    /* One record too many is read, so that a change beyond a limit ends with LIMIT. */
    uint32_t count = mp_read_array(&reader);
    loaded.count = (uint32_t)min_u64(count, RECORDS_MAX + 1);
    loaded.records = xcalloc(loaded.count + 1, sizeof *loaded.records);
    for (uint32_t i = 0; i < loaded.count && !reader.failed; i++) {
        const struct policy_change added = {.record = read_record(&reader)};
        struct violation violation;
        loaded.records[i] = added.record;
        if (added.record.kind > POLICY_KIND_QUOTA ||
            policy_change_validate(&added, &violation) != STATUS_OK ||
            (i > 0 && compare_records(&loaded.records[i - 1], &added.record) >= 0)) {
            mp_fail(&reader);
        }
    }
    enum status st = !mp_done(&reader) || count != loaded.count ? STATUS_MALFORMED
                     : within_limits(&loaded)                   ? STATUS_OK
                                                                : STATUS_LIMIT;
    if (st != STATUS_OK) {
        policy_deinit(&loaded);
        return st;
    }
    policy_deinit(policy);
    *policy = loaded;
    return STATUS_OK;
}

enum status policy_apply(struct policy *policy, const struct policy_change *change,
                         uint64_t *out_count)
{
    const struct policy_record *wanted = &change->record;
    if (wanted->kind == POLICY_KIND_MODE) {
        *out_count = wanted->number != policy->mode ? 1 : 0;
        const struct policy_change none = {.remove = true, .record = *wanted};
        return *out_count == 0 ? STATUS_OK
                               : rewrite(policy, (enum policy_mode)wanted->number, &none, 0);
    }
    uint32_t removed = 0;
    bool is_there = false;
    for (uint32_t i = 0; i < policy->count; i++) {
        const struct policy_record *record = &policy->records[i];
        if (is_replaced(record, change)) {
            removed++;
            is_there = record->number == wanted->number &&
                       slice_equal(record->principal, wanted->principal) &&
                       slice_equal(record->owner_prefix, wanted->owner_prefix);
        }
    }
    *out_count = change->remove ? removed : is_there ? 0 : 1;
    return *out_count == 0 ? STATUS_OK : rewrite(policy, policy->mode, change, removed);
}

void policy_drop_tokens(struct policy *policy)
{
    /* Every hash begins with the empty id. */
    const struct policy_change all = {.remove = true, .record = {.kind = POLICY_KIND_TOKEN}};
    uint64_t count = 0;
    CHECK(policy_apply(policy, &all, &count) == STATUS_OK);
}

const struct policy_record *policy_seek(const struct policy *policy,
                                        const struct policy_record *probe)
{
    uint32_t low = 0;
    uint32_t high = policy->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (compare_records(&policy->records[middle], probe) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low < policy->count ? &policy->records[low] : policy_end(policy);
}

const struct policy_record *policy_find(const struct policy *policy, enum policy_kind kind,
                                        struct slice subject)
{
    CHECK(kind == POLICY_KIND_TOKEN || kind == POLICY_KIND_QUOTA);
    const struct policy_record probe = {.kind = kind, .subject = subject};
    const struct policy_record *found = policy_seek(policy, &probe);
    return found != policy_end(policy) && compare_records(found, &probe) == 0 ? found : nullptr;
}

bool policy_rule_covers(const struct policy_record *rule, struct slice ns)
{
    CHECK(rule->kind == POLICY_KIND_RULE && rule->subject.len > 0);
    struct slice pattern = rule->subject;
    return pattern.base[pattern.len - 1] == '*'
               ? slice_starts_with(ns, slice_from(pattern.base, pattern.len - 1))
               : slice_equal(ns, pattern);
}

enum status policy_change_validate(const struct policy_change *change,
                                   struct violation *out_violation)
{
    const struct policy_record *record = &change->record;
    if (!has_shape(change)) {
        violation_set_u64(out_violation, "action", record->kind, "must have only its own fields");
        return STATUS_INVALID;
    }
    switch (record->kind) {
    case POLICY_KIND_TOKEN:
        return change->remove ? STATUS_OK : validate_principal(record->principal, out_violation);
    case POLICY_KIND_UID:
    case POLICY_KIND_GID:
        /* The largest id stands for a user that the kernel cannot name. */
        return validate_principal(record->principal, out_violation) != STATUS_OK
                   ? STATUS_INVALID
                   : validate_number(record->kind == POLICY_KIND_UID ? "uid" : "gid",
                                     record->number, UINT32_MAX - 1, "must be 0..4294967294",
                                     out_violation);
    case POLICY_KIND_RULE:
        return validate_rule(change, out_violation);
    case POLICY_KIND_QUOTA:
        return namespace_validate(record->subject, out_violation) != STATUS_OK
                   ? STATUS_INVALID
                   : validate_number("leases", record->number, QUOTA_MAX,
                                     "must be 0..100000000, 0 for no limit", out_violation);
    case POLICY_KIND_MODE:
        return validate_number("mode", record->number, POLICY_MODE_ENFORCE,
                               "must be off, audit or enforce", out_violation);
    case POLICY_KIND_PRINCIPAL:
        return validate_principal(record->principal, out_violation);
    }
    return STATUS_INVALID;
}

void policy_change_encode(const struct policy_change *change, struct buf *out)
{
    mp_write_array(out, 2);
    mp_write_bool(out, change->remove);
    write_record(&change->record, out);
}

bool policy_change_decode(struct slice bytes, struct policy_change *out_change)
{
    struct mp_reader reader = mp_reader_of(bytes);
    mp_read_array_of(&reader, 2);
    out_change->remove = mp_read_bool(&reader);
    out_change->record = read_record(&reader);
    struct violation violation;
    return mp_done(&reader) && policy_change_validate(out_change, &violation) == STATUS_OK;
}

const char *policy_mode_name(enum policy_mode mode)
{
    static const char *const names[] = {"off", "audit", "enforce"};
    CHECK(mode <= POLICY_MODE_ENFORCE);
    return names[mode];
}

const char *policy_role_name(enum access_role role)
{
    static const char *const names[] = {"read", "lock", "take", "manage"};
    CHECK(role >= ACCESS_ROLE_READ && role <= ACCESS_ROLE_MANAGE);
    return names[role - ACCESS_ROLE_READ];
}

/* Makes the next version of the policy. `removed` is the number of records that the change replaces
 * or removes. */
static enum status rewrite(struct policy *policy, enum policy_mode mode,
                           const struct policy_change *change, uint32_t removed)
{
    struct buf bytes;
    buf_init(&bytes, POLICY_LEN_MAX);
    bool adds = !change->remove;
    mp_write_array(&bytes, 3);
    mp_write_u64(&bytes, min_u64(policy->version + 1, INT64_MAX));
    mp_write_u64(&bytes, mode);
    mp_write_array(&bytes, policy->count - removed + (adds ? 1 : 0));
    for (uint32_t i = 0; i <= policy->count; i++) {
        bool is_end = i == policy->count;
        if (adds && (is_end || compare_records(&change->record, &policy->records[i]) <= 0)) {
            write_record(&change->record, &bytes);
            adds = false;
        }
        if (!is_end && !is_replaced(&policy->records[i], change)) {
            write_record(&policy->records[i], &bytes);
        }
    }
    CHECK(!buf_overflown(&bytes));
    enum status st = policy_load(policy, buf_slice(&bytes));
    CHECK(st == STATUS_OK || st == STATUS_LIMIT);
    buf_deinit(&bytes);
    return st;
}

static bool is_replaced(const struct policy_record *record, const struct policy_change *change)
{
    const struct policy_record *wanted = &change->record;
    if (wanted->kind == POLICY_KIND_PRINCIPAL) {
        return slice_equal(record->principal, wanted->principal);
    }
    if (wanted->kind == POLICY_KIND_TOKEN && record->kind == POLICY_KIND_TOKEN) {
        return slice_starts_with(record->subject, wanted->subject);
    }
    return compare_records(record, wanted) == 0;
}

/* Orders records as struct policy says. Two that compare equal are about the same thing. */
static int compare_records(const struct policy_record *a, const struct policy_record *b)
{
    if (a->kind != b->kind) {
        return a->kind < b->kind ? -1 : 1;
    }
    bool binds = a->kind == POLICY_KIND_UID || a->kind == POLICY_KIND_GID;
    if (binds && a->number != b->number) {
        return a->number < b->number ? -1 : 1;
    }
    int order =
        binds || a->kind == POLICY_KIND_RULE ? slice_compare(a->principal, b->principal) : 0;
    return order != 0 ? order : slice_compare(a->subject, b->subject);
}

static bool within_limits(const struct policy *policy)
{
    struct slice names[POLICY_PRINCIPALS_MAX];
    uint32_t tokens[POLICY_PRINCIPALS_MAX] = {0};
    uint32_t name_count = 0;
    uint32_t counts[POLICY_KIND_QUOTA + 1] = {0};
    for (uint32_t i = 0; i < policy->count; i++) {
        const struct policy_record *record = &policy->records[i];
        counts[record->kind]++;
        if (record->kind == POLICY_KIND_QUOTA) {
            continue;
        }
        uint32_t idx = 0;
        while (idx < name_count && !slice_equal(names[idx], record->principal)) {
            idx++;
        }
        if (idx == POLICY_PRINCIPALS_MAX ||
            (record->kind == POLICY_KIND_TOKEN && ++tokens[idx] > POLICY_TOKENS_MAX)) {
            return false;
        }
        names[idx] = record->principal;
        name_count += idx == name_count ? 1 : 0;
    }
    return counts[POLICY_KIND_UID] + counts[POLICY_KIND_GID] <= POLICY_BINDINGS_MAX &&
           counts[POLICY_KIND_RULE] <= POLICY_RULES_MAX &&
           counts[POLICY_KIND_QUOTA] <= POLICY_QUOTAS_MAX;
}

static void write_record(const struct policy_record *record, struct buf *out)
{
    mp_write_array(out, 5);
    mp_write_u64(out, record->kind);
    mp_write_bin(out, record->principal);
    mp_write_bin(out, record->subject);
    mp_write_bin(out, record->owner_prefix);
    mp_write_u64(out, record->number);
}

static struct policy_record read_record(struct mp_reader *reader)
{
    struct policy_record record;
    mp_read_array_of(reader, 5);
    record.kind =
        (enum policy_kind)mp_read_u64_within(reader, POLICY_KIND_TOKEN, POLICY_KIND_PRINCIPAL);
    record.principal = mp_read_bin(reader);
    record.subject = mp_read_bin(reader);
    record.owner_prefix = mp_read_bin(reader);
    record.number = mp_read_u64(reader);
    return record;
}

static enum status validate_principal(struct slice name, struct violation *out_violation)
{
    bool fine = namespace_validate(name, out_violation) == STATUS_OK;
    for (size_t i = 0; fine && i < name.len; i++) {
        fine = name.base[i] != ':'; /* HTTP Basic authentication ends a name there */
    }
    if (!fine) {
        violation_set(out_violation, "principal", name, RULE_PRINCIPAL);
    }
    return fine ? STATUS_OK : STATUS_INVALID;
}

static enum status validate_rule(const struct policy_change *change,
                                 struct violation *out_violation)
{
    const struct policy_record *rule = &change->record;
    if (validate_principal(rule->principal, out_violation) != STATUS_OK) {
        return STATUS_INVALID;
    }
    struct slice name = rule->subject;
    bool is_prefix = name.len > 0 && name.base[name.len - 1] == '*';
    name.len -= is_prefix ? 1 : 0;
    if (!(is_prefix && name.len == 0) && namespace_validate(name, out_violation) != STATUS_OK) {
        violation_set(out_violation, "namespace", rule->subject, RULE_PATTERN);
        return STATUS_INVALID;
    }
    if (!change->remove && (rule->number < ACCESS_ROLE_READ || rule->number > ACCESS_ROLE_MANAGE)) {
        violation_set_u64(out_violation, "role", rule->number,
                          "must be read, lock, take or manage");
        return STATUS_INVALID;
    }
    if (rule->owner_prefix.len == 0) {
        return STATUS_OK;
    }
    /* A reader names no owner, and a purge ends the leases of all owners. */
    if (rule->number != ACCESS_ROLE_LOCK && rule->number != ACCESS_ROLE_TAKE) {
        violation_set(out_violation, "owner_prefix", rule->owner_prefix,
                      "goes with the roles lock and take only");
        return STATUS_INVALID;
    }
    if (owner_validate(rule->owner_prefix, out_violation) != STATUS_OK) {
        out_violation->field = "owner_prefix";
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

static enum status validate_number(const char *field, uint64_t number, uint64_t max,
                                   const char *rule, struct violation *out_violation)
{
    if (number > max) {
        violation_set_u64(out_violation, field, number, rule);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

/* Returns true if the change sets no field that its kind does not use. */
static bool has_shape(const struct policy_change *change)
{
    const struct policy_record *record = &change->record;
    bool principal = record->principal.len > 0;
    bool subject = record->subject.len > 0;
    bool number = record->number != 0;
    if (record->owner_prefix.len > 0 && record->kind != POLICY_KIND_RULE) {
        return false;
    }
    switch (record->kind) {
    case POLICY_KIND_TOKEN:
        return !number && !(change->remove && principal) &&
               record->subject.len == (change->remove ? POLICY_TOKEN_ID_LEN : POLICY_HASH_LEN);
    case POLICY_KIND_UID:
    case POLICY_KIND_GID:
        return !subject;
    case POLICY_KIND_RULE:
        return !(change->remove && number);
    case POLICY_KIND_QUOTA:
        return !principal && !(change->remove && number);
    case POLICY_KIND_MODE:
        return !principal && !subject && !change->remove;
    case POLICY_KIND_PRINCIPAL:
        return !subject && !number && change->remove;
    }
    return false;
}
