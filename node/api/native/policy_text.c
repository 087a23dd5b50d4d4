/* A token appears only by its id, the start of its hash. */
#include "node/api/native/policy_text.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#include "fsm/base/digits.h"
#include "node/dispatch/policy_sync.h"

#define RULE_ACTION                                                                                \
    "must be grant, revoke, bind_uid, bind_gid, unbind_uid, unbind_gid, remove, revoke_token, "    \
    "mode or quota"

/* Flags for the request parameters that an action on the access rules (grant, revoke and so on)
 * accepts. The node refuses a request that has any other parameter. */
enum {
    TAKES_PRINCIPAL = 1 << 0,
    TAKES_NAMESPACE = 1 << 1,
    TAKES_VALUE = 1 << 2,
    TAKES_OWNER = 1 << 3,
};

static const struct action {
    const char *name;
    enum policy_kind kind;
    bool remove;
    unsigned takes;
} actions[] = {
    {"grant", POLICY_KIND_RULE, false,
     TAKES_PRINCIPAL | TAKES_NAMESPACE | TAKES_VALUE | TAKES_OWNER},
    {"revoke", POLICY_KIND_RULE, true, TAKES_PRINCIPAL | TAKES_NAMESPACE},
    {"bind_uid", POLICY_KIND_UID, false, TAKES_PRINCIPAL | TAKES_VALUE},
    {"bind_gid", POLICY_KIND_GID, false, TAKES_PRINCIPAL | TAKES_VALUE},
    {"unbind_uid", POLICY_KIND_UID, true, TAKES_PRINCIPAL | TAKES_VALUE},
    {"unbind_gid", POLICY_KIND_GID, true, TAKES_PRINCIPAL | TAKES_VALUE},
    {"remove", POLICY_KIND_PRINCIPAL, true, TAKES_PRINCIPAL},
    {"revoke_token", POLICY_KIND_TOKEN, true, TAKES_VALUE},
    {"mode", POLICY_KIND_MODE, false, TAKES_VALUE},
    {"quota", POLICY_KIND_QUOTA, false, TAKES_NAMESPACE | TAKES_VALUE},
};

static enum status check_given(const struct action *action, const struct proto_request *request,
                               struct violation *out_violation);
static enum status parse_value(struct slice value, struct policy_record *record,
                               uint8_t out_id[POLICY_TOKEN_ID_LEN],
                               struct violation *out_violation);
static bool parse_token_id(struct slice text, uint8_t out_id[POLICY_TOKEN_ID_LEN]);
static bool is_about(const struct policy *policy, const struct policy_record *record,
                     const struct caller *caller);
static bool is_same_name(void *ctx, struct slice principal);
static void add_record(const struct policy_record *record, uint64_t used_s,
                       struct fields *out_fields);
static void add_row(const char *kind, const struct policy_record *record, const char *value,
                    uint64_t used_s, struct fields *out_fields);
static void add_slice(struct fields *out_fields, const char *name, struct slice text);

enum status policy_text_parse(const struct proto_request *request, struct buf *out_change,
                              struct violation *out_violation)
{
    const struct action *action = nullptr;
    for (size_t i = 0; i < sizeof actions / sizeof actions[0]; i++) {
        action = slice_equal(request->action, slice_text(actions[i].name)) ? &actions[i] : action;
    }
    if (action == nullptr) {
        violation_set(out_violation, "action", request->action, RULE_ACTION);
        return STATUS_INVALID;
    }
    struct policy_change change = {
        .remove =
            action->remove || (action->kind == POLICY_KIND_QUOTA && request->value.base == nullptr),
        .record = {action->kind, request->principal, request->op.ns, request->op.owner, 0},
    };
    uint8_t id[POLICY_TOKEN_ID_LEN];
    enum status st = check_given(action, request, out_violation);
    bool lacks_quota = action->kind == POLICY_KIND_QUOTA && change.remove;
    if (st == STATUS_OK && (action->takes & TAKES_VALUE) != 0 && !lacks_quota) {
        st = parse_value(request->value, &change.record, id, out_violation);
    }
    if (st == STATUS_OK) {
        st = policy_change_validate(&change, out_violation);
    }
    if (st == STATUS_OK) {
        policy_change_encode(&change, out_change);
    }
    return st;
}

void policy_text_rows(const struct policy_sync *sync, const struct caller *caller,
                      struct fields *out_fields)
{
    const struct policy *policy = policy_sync_policy(sync);
    const struct policy_record none = {0};
    char version[24];
    (void)snprintf(version, sizeof version, "%" PRIu64, policy->version);
    add_row("version", &none, version, 0, out_fields);
    add_row("mode", &none, policy_mode_name(policy->mode), 0, out_fields);
    if (caller != nullptr) {
        add_row("caller", &none,
                caller->kind == CALLER_ADMIN ? "administrator"
                : caller->has_token          ? "token"
                                             : caller->address,
                0, out_fields);
    }
    for (uint32_t i = 0; i < policy->count; i++) {
        if (caller == nullptr || is_about(policy, &policy->records[i], caller)) {
            bool is_token = policy->records[i].kind == POLICY_KIND_TOKEN;
            add_record(&policy->records[i],
                       is_token ? policy_sync_last_use_s(sync, policy->records[i].subject.base) : 0,
                       out_fields);
        }
    }
}

/* Refuses a parameter that the action does not take. An empty prefix is refused too: it would
 * confine nobody, and most likely comes from a variable that was not set. */
static enum status check_given(const struct action *action, const struct proto_request *request,
                               struct violation *out_violation)
{
    const struct {
        const char *field;
        struct slice text;
    } given[] = {
        {"principal", request->principal},
        {"namespace", request->op.ns},
        {"value", request->value},
        {"owner_prefix", request->op.owner},
    };
    for (unsigned i = 0; i < sizeof given / sizeof given[0]; i++) {
        if (given[i].text.base != nullptr && (action->takes >> i & 1) == 0) {
            violation_set(out_violation, given[i].field, given[i].text, RULE_NOT_HERE);
            return STATUS_INVALID;
        }
    }
    if (request->op.owner.base != nullptr && request->op.owner.len == 0) {
        violation_set(out_violation, "owner_prefix", request->op.owner, RULE_OWNER);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

/* Stores the action's argument in the record. The id of a token goes into `out_id`. */
static enum status parse_value(struct slice value, struct policy_record *record,
                               uint8_t out_id[POLICY_TOKEN_ID_LEN], struct violation *out_violation)
{
    if (record->kind == POLICY_KIND_RULE) {
        for (enum access_role role = ACCESS_ROLE_READ; role <= ACCESS_ROLE_MANAGE; role++) {
            if (slice_equal(value, slice_text(policy_role_name(role)))) {
                record->number = role;
                return STATUS_OK;
            }
        }
        violation_set(out_violation, "role", value, "must be read, lock, take or manage");
    } else if (record->kind == POLICY_KIND_MODE) {
        for (enum policy_mode mode = POLICY_MODE_OFF; mode <= POLICY_MODE_ENFORCE; mode++) {
            if (slice_equal(value, slice_text(policy_mode_name(mode)))) {
                record->number = mode;
                return STATUS_OK;
            }
        }
        violation_set(out_violation, "mode", value, "must be off, audit or enforce");
    } else if (record->kind == POLICY_KIND_TOKEN) {
        record->subject = slice_from(out_id, POLICY_TOKEN_ID_LEN);
        if (parse_token_id(value, out_id)) {
            return STATUS_OK;
        }
        /* The value is not repeated, because it may be the token itself. */
        violation_set_text(out_violation, "token_id", "another text",
                           "must be 16 hexadecimal digits, as `tenure access show` lists them");
    } else if (decimal_parse_strict(value, &record->number)) {
        return STATUS_OK;
    } else {
        violation_set(out_violation,
                      record->kind == POLICY_KIND_QUOTA ? "leases"
                      : record->kind == POLICY_KIND_UID ? "uid"
                                                        : "gid",
                      value, "must be a whole number");
    }
    return STATUS_INVALID;
}

static bool parse_token_id(struct slice text, uint8_t out_id[POLICY_TOKEN_ID_LEN])
{
    static const char digits[16] = {'0', '1', '2', '3', '4', '5', '6', '7',
                                    '8', '9', 'a', 'b', 'c', 'd', 'e', 'f'};
    if (text.len != 2 * POLICY_TOKEN_ID_LEN) {
        return false;
    }
    for (size_t i = 0; i < text.len; i++) {
        const char *digit = memchr(digits, text.base[i], sizeof digits);
        if (digit == nullptr) {
            return false;
        }
        out_id[i / 2] = (uint8_t)((i % 2 == 0 ? 0 : out_id[i / 2] << 4) | (digit - digits));
    }
    return true;
}

/* Returns true if the record is a credential of the caller, or a rule of one of its principals. */
static bool is_about(const struct policy *policy, const struct policy_record *record,
                     const struct caller *caller)
{
    if (record->kind == POLICY_KIND_TOKEN) {
        return caller->has_token &&
               slice_equal(record->subject, slice_from(caller->token_hash, CALLER_HASH_LEN));
    }
    struct slice name = record->principal;
    bool is_own = record->kind == POLICY_KIND_RULE ||
                  (!caller->has_token &&
                   record->number == (record->kind == POLICY_KIND_UID ? caller->uid : caller->gid));
    return is_own && authorize_principals(policy, caller, is_same_name, &name);
}

static bool is_same_name(void *ctx, struct slice principal)
{
    return slice_equal(*(const struct slice *)ctx, principal);
}

static void add_record(const struct policy_record *record, uint64_t used_s,
                       struct fields *out_fields)
{
    static const char *const kinds[] = {[POLICY_KIND_TOKEN] = "token",
                                        [POLICY_KIND_UID] = "uid",
                                        [POLICY_KIND_GID] = "gid",
                                        [POLICY_KIND_RULE] = "rule",
                                        [POLICY_KIND_QUOTA] = "quota"};
    struct policy_record shown = *record;
    char value[24];
    if (record->kind == POLICY_KIND_TOKEN) {
        hex_encode(record->subject.base, POLICY_TOKEN_ID_LEN, value);
        shown.subject.len = 0;
    } else if (record->kind == POLICY_KIND_RULE) {
        (void)snprintf(value, sizeof value, "%s",
                       policy_role_name((enum access_role)record->number));
    } else {
        (void)snprintf(value, sizeof value, "%" PRIu64, record->number);
    }
    add_row(kinds[record->kind], &shown, value, used_s, out_fields);
}

static void add_row(const char *kind, const struct policy_record *record, const char *value,
                    uint64_t used_s, struct fields *out_fields)
{
    fields_add_text(out_fields, "kind", kind);
    add_slice(out_fields, "principal", record->principal);
    add_slice(out_fields, "namespace", record->subject);
    fields_add_text(out_fields, "value", value);
    add_slice(out_fields, "owner_prefix", record->owner_prefix);
    char used[32] = "";
    struct tm utc;
    if (used_s != 0 && gmtime_r(&(time_t){(time_t)used_s}, &utc) != nullptr) {
        (void)strftime(used, sizeof used, "%Y-%m-%dT%H:%M:%SZ", &utc);
    }
    fields_add_text(out_fields, "last_used", used);
}

static void add_slice(struct fields *out_fields, const char *name, struct slice text)
{
    char copy[OWNER_LEN_MAX + 1] = "";
    CHECK(text.len < sizeof copy);
    if (text.len > 0) {
        memcpy(copy, text.base, text.len);
    }
    fields_add_text(out_fields, name, copy);
}
