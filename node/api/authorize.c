/* Neither a password nor a token ever makes an administrator. One rule is not checked here: that
 * native clients cannot acquire leases in the namespaces of the Redis port. It depends on the lease
 * table, so the state machine enforces it. */
#include "node/api/authorize.h"

#include <stdio.h>

#include "fsm/base/phrases.h"
#include "fsm/codec/command.h"

#define SOCKET_CALLERS (CALLER_ADMIN | CALLER_EPHEMERAL_ADMIN | CALLER_LOCAL)

#define DETAIL_NO_TOKEN   "this port needs a token: send it with hello"
#define DETAIL_EPHEMERAL  PHRASE_EPHEMERAL_NO_ADMIN " administrative requests: ask a voter"
#define DETAIL_ONLY_ADMIN PHRASE_ONLY_FOR_ROOT " and the node's own user"

#define TEXT_OF(slice) (int)(slice).len, (const char *)(slice).base

/* The state of a search through the rules of a caller's principals. */
struct rule_search {
    const struct policy *policy;
    struct ruling ruling;
};

static struct need need_of(const struct proto_request *request);
static bool is_lock_request(const struct proto_request *request);
static bool has_rule(void *ctx, struct slice principal);
static bool visit_bindings(const struct policy *policy, const struct policy_record *probe,
                           bool (*cb)(void *ctx, struct slice principal), void *ctx);

const char *authorize(enum caller_kind caller, const struct proto_request *request)
{
    if ((proto_method_spec(request->method)->callers & caller) != 0 &&
        (caller != CALLER_REDIS || is_lock_request(request))) {
        return nullptr;
    }
    if (proto_method_spec(request->method)->callers == CALLER_REDIS && caller != CALLER_REDIS) {
        return "only for the Redis port";
    }
    if (proto_method_admin(request->method)) {
        return caller == CALLER_EPHEMERAL_ADMIN ? DETAIL_EPHEMERAL
               : caller == CALLER_LOCAL         ? DETAIL_ONLY_ADMIN
                                                : DETAIL_ONLY_ADMIN ", at its socket";
    }
    return caller == CALLER_REDIS ? "the Redis port offers single locks in its own namespaces only"
                                  : "the HTTP port changes nothing";
}

struct ruling authorize_request(const struct policy *policy, const struct caller *caller,
                                const struct proto_request *request, enum access_role role,
                                bool is_ephemeral)
{
    struct need need = need_of(request);
    need.role = role > need.role ? role : need.role;
    struct ruling ruling = authorize_rules(policy, caller, &need);
    ruling.barred = authorize(caller->kind, request);
    if (ruling.barred == nullptr && need.role == ACCESS_ROLE_MANAGE && is_ephemeral) {
        ruling.barred = authorize(CALLER_EPHEMERAL_ADMIN, request);
    }
    return ruling;
}

struct ruling authorize_rules(const struct policy *policy, const struct caller *caller,
                              const struct need *need)
{
    struct rule_search search = {.policy = policy, .ruling = {.need = *need}};
    bool needs_token = (caller->kind & (CALLER_NETWORK | CALLER_HTTP_TOKEN)) != 0;
    /* Without rules a purge is the administrator's alone, so it needs one in every mode. */
    bool is_held = caller->has_token || needs_token || policy->mode == POLICY_MODE_ENFORCE ||
                   need->role == ACCESS_ROLE_MANAGE;
    CHECK(!caller->has_token || (caller->kind & (CALLER_ADMIN | CALLER_EPHEMERAL_ADMIN)) == 0);
    if (caller->kind == CALLER_ADMIN || (!is_held && policy->mode == POLICY_MODE_OFF) ||
        authorize_principals(policy, caller, has_rule, &search)) {
        search.ruling.kind = RULING_KIND_ALLOWED;
    } else if ((caller->has_token || needs_token) && search.ruling.principal.base == nullptr) {
        search.ruling.kind = RULING_KIND_BAD_TOKEN;
    } else if (need->role > ACCESS_ROLE_MANAGE) {
        search.ruling.kind = RULING_KIND_ALLOWED; /* the caller's kind alone decides */
    } else {
        search.ruling.kind = is_held ? RULING_KIND_LACKS_ROLE : RULING_KIND_UNRULED;
    }
    return search.ruling;
}

const char *authorize_explain(const struct policy *policy, const struct caller *caller,
                              const struct ruling *ruling, char room[AUTHORIZE_DETAIL_LEN])
{
    if (ruling->kind == RULING_KIND_BAD_TOKEN) {
        return caller->has_token ? AUTHORIZE_DETAIL_TOKEN : DETAIL_NO_TOKEN;
    }
    if (policy->version == 0) {
        return DETAIL_ONLY_ADMIN; /* a purge in a cluster without rules */
    }
    char who[96];
    if (ruling->principal.base != nullptr) {
        (void)snprintf(who, sizeof who, PHRASE_PRINCIPAL "%.*s", TEXT_OF(ruling->principal));
    } else {
        (void)snprintf(who, sizeof who, "%s", caller->address);
    }
    /* The request has not been validated yet. */
    struct violation violation;
    struct slice ns = ruling->need.ns;
    if (namespace_validate(ns, &violation) != STATUS_OK) {
        (void)snprintf(room, AUTHORIZE_DETAIL_LEN,
                       "%s has no role in that" PHRASE_NAMESPACE ", whose name %s", who,
                       violation.rule);
    } else if (ruling->owner_prefix.base != nullptr) {
        (void)snprintf(room, AUTHORIZE_DETAIL_LEN,
                       "%s may write in" PHRASE_NAMESPACE
                       " %.*s only as an owner that begins with \"%.*s\"",
                       who, TEXT_OF(ns), TEXT_OF(ruling->owner_prefix));
    } else {
        (void)snprintf(room, AUTHORIZE_DETAIL_LEN,
                       "%s" PHRASE_LACKS_ROLE "%s in" PHRASE_NAMESPACE " %.*s", who,
                       policy_role_name(ruling->need.role), TEXT_OF(ns));
    }
    return room;
}

bool authorize_principals(const struct policy *policy, const struct caller *caller,
                          bool (*cb)(void *ctx, struct slice principal), void *ctx)
{
    if (caller->has_token) {
        const struct policy_record *token = policy_find(
            policy, POLICY_KIND_TOKEN, slice_from(caller->token_hash, sizeof caller->token_hash));
        return token != nullptr && cb(ctx, token->principal);
    }
    if (caller->kind == CALLER_REDIS || caller->kind == CALLER_HTTP) {
        return cb(ctx, slice_text(caller->kind == CALLER_REDIS ? "redis" : "http"));
    }
    const struct policy_record uid = {.kind = POLICY_KIND_UID, .number = caller->uid};
    const struct policy_record gid = {.kind = POLICY_KIND_GID, .number = caller->gid};
    /* The gid of a user without a mapping in this user namespace means nothing either. */
    return (caller->kind & SOCKET_CALLERS) != 0 && caller->uid != UINT32_MAX &&
           (visit_bindings(policy, &uid, cb, ctx) || visit_bindings(policy, &gid, cb, ctx));
}

static struct need need_of(const struct proto_request *request)
{
    const struct op *op = &request->op;
    struct need need = {.role = proto_method_spec(request->method)->role, .ns = op->ns};
    if (op->destroy && need.role == ACCESS_ROLE_LOCK) {
        need.role = ACCESS_ROLE_TAKE;
    }
    if (request->method == PROTO_METHOD_WATCH && op->ns.base == nullptr) {
        need.role = ACCESS_ROLE_ANYONE; /* its changes are filtered */
    }
    if (op->kind != 0 && !op->redis) {
        need.owner = op->owner; /* the Redis port's owners are the values of locks */
    }
    return need;
}

static bool is_lock_request(const struct proto_request *request)
{
    return request->op.redis && redis_namespace(request->op.ns) &&
           (request->op.key_count == 1 || !proto_method_takes(request->method, PROTO_PARAM_KEY));
}

/* Returns true if a rule of the principal meets the search's need. */
static bool has_rule(void *ctx, struct slice principal)
{
    struct rule_search *search = ctx;
    const struct need *need = &search->ruling.need;
    if (search->ruling.principal.base == nullptr) {
        search->ruling.principal = principal;
    }
    const struct policy_record probe = {.kind = POLICY_KIND_RULE, .principal = principal};
    for (const struct policy_record *rule = policy_seek(search->policy, &probe);
         rule != policy_end(search->policy) && rule->kind == POLICY_KIND_RULE &&
         slice_equal(rule->principal, principal);
         rule++) {
        if (rule->number < need->role || !policy_rule_covers(rule, need->ns)) {
            continue;
        }
        search->ruling.principal = principal;
        if (need->owner.base == nullptr || slice_starts_with(need->owner, rule->owner_prefix)) {
            return true;
        }
        search->ruling.owner_prefix = rule->owner_prefix;
    }
    return false;
}

static bool visit_bindings(const struct policy *policy, const struct policy_record *probe,
                           bool (*cb)(void *ctx, struct slice principal), void *ctx)
{
    for (const struct policy_record *record = policy_seek(policy, probe);
         record != policy_end(policy) && record->kind == probe->kind &&
         record->number == probe->number;
         record++) {
        if (cb(ctx, record->principal)) {
            return true;
        }
    }
    return false;
}
