/* A valid token is never delayed: nobody can guess 256 bits, so only the answer to a wrong one is.
 * Tokens and passwords have separate queues, so a program that keeps trying a revoked token does
 * not hold up the passwords of its host. */
#include "node/api/access.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/socket.h>

#include "fsm/base/alloc.h"
#include "fsm/base/phrases.h"
#include "node/api/authorize.h"
#include "node/dispatch/policy_sync.h"
#include "node/dispatch/revocations.h"
#include "node/net/tls/digest.h"

#define HELD_MAX  16384u   /* calls that wait for the policy; as many as may wait for a leader */
#define VERIFY_NS NS_PER_S /* how long a refusal waits for the leader's word on the policy */

#define DETAIL_UNSURE "this node does not know the token, but may have missed it"

static_assert(CALLER_HASH_LEN == POLICY_HASH_LEN && POLICY_HASH_LEN == DIGEST_SHA256_LEN,
              "a token is known by its SHA-256");

struct access {
    struct access_config config;
    const struct policy *policy; /* the dispatcher's copy */
    struct policy_sync *sync;
    uint64_t seen_digest; /* of the policy on which access_turn() last acted */
    struct throttle *throttle;
    struct list listeners;
    struct list logins; /* of tokens that the policy lacks, the oldest first */

    /* Lists of struct dispatch_call. */
    struct list held;              /* not submitted, because the policy is not confirmed yet */
    struct list allowed;           /* submitted, and allowed by the current policy */
    struct list suspects;          /* the same, but not yet checked against the current policy */
    uint32_t held_count;           /* at least the length of `held` */
    struct loop_timer *held_timer; /* wakes the loop at the first deadline of a held call */

    struct call_meter meter;
    uint64_t denied;
    uint64_t audited;
    uint64_t logins_failed;
    char detail[AUTHORIZE_DETAIL_LEN];
};

static bool judge_unknown_token(struct access *access, struct login *login, bool is_verified);
static void judge_logins(struct access *access, uint64_t now_ns);
static bool admit_login(struct access *access, struct login *login, const struct caller *caller,
                        char secret_kind);
static void count_login(const struct login *login);
static void on_login_turn(struct throttle_wait *wait);
static struct ruling ruling_of(const struct access *access, const struct dispatch_call *call);
static const char *record_ruling(struct access *access, const struct caller *caller,
                                 enum proto_method method, const struct ruling *ruling);
static enum status submit_checked(struct access *access, struct dispatch_call *call,
                                  uint64_t now_ns);
static void release_held(struct access *access, uint64_t now_ns);
static void check_suspects(struct access *access, uint64_t now_ns);
static void fail_call(struct dispatch_call *call, enum status status, const char *detail);
static void move_all(struct list *from, struct list *to);
static void on_held_timer(void *ctx, uint64_t now_ns);

struct access *access_create(const struct access_config *config)
{
    struct access *access = xcalloc(1, sizeof *access);
    struct hash_key key;
    CHECK(getrandom(&key, sizeof key, 0) == (ssize_t)sizeof key);
    access->config = *config;
    access->meter.loop = config->loop;
    access->policy = dispatch_policy(config->dispatch);
    access->sync = dispatch_policy_sync(config->dispatch);
    access->throttle = throttle_create(config->loop, &key);
    access->held_timer = loop_timer_create(config->loop, on_held_timer, nullptr);
    list_init(&access->listeners);
    list_init(&access->logins);
    list_init(&access->held);
    list_init(&access->allowed);
    list_init(&access->suspects);
    return access;
}

void access_destroy(struct access *access)
{
    CHECK(list_empty(&access->listeners) && list_empty(&access->logins) &&
          list_empty(&access->held) && list_empty(&access->allowed) &&
          list_empty(&access->suspects));
    loop_timer_destroy(access->held_timer);
    throttle_destroy(access->throttle);
    free(access);
}

void access_turn(struct access *access, uint64_t now_ns)
{
    if (access->seen_digest != access->policy->digest) {
        access->seen_digest = access->policy->digest;
        LOG_EVENT(access->config.log, LOG_LEVEL_INFO, "access_policy",
                  log_u64("version", access->policy->version),
                  log_text("mode", policy_mode_name(access->policy->mode)));
        move_all(&access->allowed, &access->suspects);
        struct list listeners;
        list_init(&listeners);
        move_all(&access->listeners, &listeners);
        for (struct list *link; (link = list_pop(&listeners)) != nullptr;) {
            struct access_listener *listener = CONTAINER_OF(link, struct access_listener, link);
            list_append(&access->listeners, link);
            listener->on_change(listener);
        }
    }
    judge_logins(access, now_ns);
    if (access->held_count > 0) {
        release_held(access, now_ns);
    }
    if (!list_empty(&access->suspects)) {
        check_suspects(access, now_ns);
    }
}

bool access_login(struct access *access, struct login *login, struct caller *caller,
                  struct slice name, struct slice token)
{
    uint8_t hash[POLICY_HASH_LEN];
    digest_sha256(token, hash);
    login->is_learned = false;
    const struct policy_record *found =
        policy_find(access->policy, POLICY_KIND_TOKEN, slice_from(hash, sizeof hash));
    if (found != nullptr && (name.base == nullptr || slice_equal(name, found->principal))) {
        if (caller->kind == CALLER_ADMIN || caller->kind == CALLER_EPHEMERAL_ADMIN) {
            caller->kind = CALLER_LOCAL;
        }
        caller->has_token = true;
        (void)snprintf(caller->process.principal, sizeof caller->process.principal, "%.*s",
                       (int)found->principal.len, (const char *)found->principal.base);
        memcpy(caller->token_hash, hash, sizeof hash);
        policy_sync_note_use(access->sync, hash);
        login->status = STATUS_OK;
        login->detail = nullptr;
        return true;
    }
    if (found != nullptr || !access_is_token(token)) {
        login->status = STATUS_DENIED;
        login->detail = AUTHORIZE_DETAIL_TOKEN;
        return admit_login(access, login, caller, 't');
    }
    login->caller = caller;
    login->since_ns = loop_now_ns(access->config.loop);
    memcpy(login->hash, hash, sizeof hash);
    if (policy_sync_verify(access->sync, login->since_ns)) {
        return judge_unknown_token(access, login, true);
    }
    login->status = STATUS_NO_LEADER;
    list_init(&login->link);
    list_append(&access->logins, &login->link);
    loop_turn_again(access->config.loop);
    return false;
}

bool access_login_password(struct access *access, struct login *login, const struct caller *caller,
                           bool matches)
{
    login->status = matches ? STATUS_OK : STATUS_DENIED;
    login->detail = matches ? nullptr : "the password is wrong";
    return admit_login(access, login, caller, 'p');
}

void access_login_cancel(struct login *login)
{
    throttle_cancel(&login->wait);
    if (login->link.next != nullptr) {
        list_remove(&login->link);
    }
}

const char *access_check(struct access *access, const struct caller *caller,
                         const struct proto_request *request, enum access_role role)
{
    if (caller->has_token) {
        policy_sync_note_use(access->sync, caller->token_hash);
    }
    const struct ruling ruling =
        authorize_request(access->policy, caller, request, role, access->config.ephemeral);
    return ruling.barred != nullptr ? ruling.barred
                                    : record_ruling(access, caller, request->method, &ruling);
}

const char *access_check_watch(struct access *access, const struct caller *caller, struct slice ns)
{
    const struct proto_request watch = {.method = PROTO_METHOD_WATCH, .op = {.ns = ns}};
    return access_check(access, caller, &watch, 0);
}

bool access_may_read(const struct access *access, const struct caller *caller, struct slice ns)
{
    const struct need need = {.role = ACCESS_ROLE_READ, .ns = ns};
    return authorize_rules(access->policy, caller, &need).kind <= RULING_KIND_UNRULED;
}

void access_hide_names(const struct access *access, const struct caller *caller,
                       struct fields *status)
{
    if (!access_may_read(access, caller, (struct slice){0})) {
        fields_cut_text(status, "owner_shared", "");
        fields_cut_text(status, "warning_memory_limit", PHRASE_LARGEST_NAMESPACES);
        fields_cut_text(status, "warning_leases_limit", PHRASE_LARGEST_NAMESPACES);
    }
    const char *name = fields_text(status, "memory_largest_namespace");
    if (name[0] != '\0' && !access_may_read(access, caller, slice_text(name))) {
        fields_cut_text(status, "memory_largest_namespace", "");
    }
}

bool access_is_revoked(const struct access *access, const struct caller *caller)
{
    struct slice hash = slice_from(caller->token_hash, sizeof caller->token_hash);
    return caller->has_token && policy_find(access->policy, POLICY_KIND_TOKEN, hash) == nullptr;
}

/* A watch counts as a stale read. It shows no change that is newer than the node's policy, and is
 * checked again whenever that changes. */
enum status access_policy_status(const struct access *access, const struct caller *caller,
                                 const struct proto_request *request)
{
    if (caller->kind == CALLER_ADMIN ||
        proto_method_spec(request->method)->role > ACCESS_ROLE_MANAGE) {
        return STATUS_OK;
    }
    return dispatch_policy_status(access->config.dispatch,
                                  request->stale || request->method == PROTO_METHOD_WATCH);
}

enum status access_call_status(struct access *access, const struct dispatch_call *call,
                               uint64_t now_ns)
{
    const struct proto_request *request = call->request;
    enum status st = access_policy_status(access, call->caller, request);
    if (st != STATUS_OK || request->stale || request->method == PROTO_METHOD_WATCH ||
        now_ns >= call->submitted_ns + VERIFY_NS) {
        return st;
    }
    bool is_sure = ruling_of(access, call).kind != RULING_KIND_LACKS_ROLE ||
                   policy_sync_verify(access->sync, call->submitted_ns);
    return is_sure ? STATUS_OK : STATUS_NO_LEADER;
}

enum status access_submit(struct access *access, struct dispatch_call *call,
                          enum status policy_status, uint64_t now_ns)
{
    if (policy_status != STATUS_NO_LEADER) {
        return policy_status == STATUS_OK ? submit_checked(access, call, now_ns) : policy_status;
    }
    if (access->held_count >= HELD_MAX) {
        return STATUS_OVERLOADED;
    }
    access->held_count++;
    list_init(&call->access_link);
    list_append(&access->held, &call->access_link);
    loop_turn_again(access->config.loop); /* so that access_turn() sets the timer */
    return STATUS_OK;
}

const char *access_deny_revoked(struct access *access, const struct dispatch_call *call)
{
    CHECK(call->is_revoked);
    const struct ruling ruling = ruling_of(access, call);
    return ruling.kind <= RULING_KIND_UNRULED
               ? "the caller lacked the right for a part of the call"
               : record_ruling(access, call->caller, call->request->method, &ruling);
}

void access_listen(struct access *access, struct access_listener *listener)
{
    list_init(&listener->link);
    list_append(&access->listeners, &listener->link);
}

void access_unlisten(struct access_listener *listener)
{
    list_remove(&listener->link);
}

struct call_meter *access_meter(struct access *access)
{
    return &access->meter;
}

void access_add_status(const struct access *access, struct fields *out_fields)
{
    if (access->policy->version > 0) {
        fields_add_text(out_fields, "access_mode", policy_mode_name(access->policy->mode));
        fields_add_u64(out_fields, "access_version", access->policy->version);
    }
}

void access_add_metrics(const struct access *access, struct fields *out_fields)
{
    fields_add_u64(out_fields, "tenure_access_policy_version", access->policy->version);
    fields_add_u64(out_fields, "tenure_access_denied_total", access->denied);
    fields_add_u64(out_fields, "tenure_access_audited_total", access->audited);
    fields_add_u64(out_fields, "tenure_access_logins_failed_total", access->logins_failed);
}

/* Gives the verdict on a token that the policy lacked when the login began, and returns true if the
 * front end may act on it at once. The token is wrong only if the leader has confirmed the policy
 * since. Other answers are not delayed, since the clients of a restarted node get them too. */
static bool judge_unknown_token(struct access *access, struct login *login, bool is_verified)
{
    struct dispatch_view view;
    dispatch_view(access->config.dispatch, &view);
    struct slice hash = slice_from(login->hash, sizeof login->hash);
    login->is_learned = policy_find(access->policy, POLICY_KIND_TOKEN, hash) != nullptr;
    bool is_wrong = is_verified && !login->is_learned && view.leader_id != 0 &&
                    dispatch_policy_status(access->config.dispatch, false) == STATUS_OK;
    login->status = is_wrong ? STATUS_DENIED : STATUS_NO_LEADER;
    login->detail = is_wrong ? AUTHORIZE_DETAIL_TOKEN : DETAIL_UNSURE;
    return !is_wrong || admit_login(access, login, login->caller, 't');
}

static void judge_logins(struct access *access, uint64_t now_ns)
{
    for (struct list *link; (link = list_first(&access->logins)) != nullptr;) {
        struct login *login = CONTAINER_OF(link, struct login, link);
        bool is_verified = policy_sync_verify(access->sync, login->since_ns);
        if (!is_verified && now_ns < login->since_ns + VERIFY_NS) {
            return;
        }
        list_remove(link);
        if (judge_unknown_token(access, login, is_verified)) {
            login->on_done(login);
        }
    }
}

/* Returns true if the attempt may be answered at once, and otherwise queues it. */
static bool admit_login(struct access *access, struct login *login, const struct caller *caller,
                        char secret_kind)
{
    login->wait.on_turn = on_login_turn;
    login->wait.fails = login->status != STATUS_OK;
    login->access = access;
    login->caller = caller;
    uint8_t source[1 + CALLER_ADDRESS_LEN] = {(uint8_t)secret_kind};
    struct in6_addr v6;
    if (inet_pton(AF_INET6, caller->address, &v6) == 1) {
        memcpy(source + 1, &v6, sizeof v6 / 2); /* one host usually has a whole /64 */
    } else {
        memcpy(source + 1, caller->address, strlen(caller->address));
    }
    if (!throttle_admit(access->throttle, slice_from(source, sizeof source), &login->wait)) {
        return false;
    }
    count_login(login);
    return true;
}

/* Counts and logs an attempt that has failed. That must wait for the attempt's turn: metrics are
 * public, and would tell a guesser the verdict early. */
static void count_login(const struct login *login)
{
    if (login->status == STATUS_DENIED) {
        login->access->logins_failed++;
        LOG_EVENT(login->access->config.log, LOG_LEVEL_WARN, "login_failed",
                  log_text("address", login->caller->address), log_text("why", login->detail));
    }
}

static void on_login_turn(struct throttle_wait *wait)
{
    struct login *login = CONTAINER_OF(wait, struct login, wait);
    count_login(login);
    login->on_done(login);
}

static struct ruling ruling_of(const struct access *access, const struct dispatch_call *call)
{
    return authorize_request(access->policy, call->caller, call->request, call->role,
                             access->config.ephemeral);
}

/* Counts and logs a ruling. Returns NULL if the request is to be served, and else the reason. */
static const char *record_ruling(struct access *access, const struct caller *caller,
                                 enum proto_method method, const struct ruling *ruling)
{
    bool is_noted = method == PROTO_METHOD_PURGE ||
                    (method == PROTO_METHOD_TAKE && ruling->principal.base != nullptr);
    if (ruling->kind == RULING_KIND_ALLOWED && !is_noted) {
        return nullptr;
    }
    const char *why = ruling->kind == RULING_KIND_ALLOWED
                          ? ""
                          : authorize_explain(access->policy, caller, ruling, access->detail);
    bool is_denied = ruling->kind > RULING_KIND_UNRULED;
    access->denied += is_denied ? 1 : 0;
    access->audited += ruling->kind == RULING_KIND_UNRULED ? 1 : 0;
    const struct log_field fields[] = {
        log_text("method", proto_method_name(method)), log_bytes("principal", ruling->principal),
        log_text("address", caller->address),          log_bytes("namespace", ruling->need.ns),
        log_bytes("owner", ruling->need.owner),        log_text("why", why),
    };
    unsigned count = sizeof fields / sizeof fields[0];
    if (ruling->kind != RULING_KIND_ALLOWED) {
        log_write(access->config.log, LOG_LEVEL_WARN, is_denied ? "access_denied" : "access_audit",
                  fields, count);
    } else if (method == PROTO_METHOD_PURGE) {
        log_write(access->config.log, LOG_LEVEL_INFO, "access_purge", fields, count - 2);
    } else {
        log_write(access->config.log, LOG_LEVEL_DEBUG, "access_take", fields, count - 1);
    }
    return is_denied ? why : nullptr;
}

static enum status submit_checked(struct access *access, struct dispatch_call *call,
                                  uint64_t now_ns)
{
    const struct caller *caller = call->caller;
    call->caller_group = caller->kind == CALLER_ADMIN ? CALLER_GROUP_NONE
                         : caller->has_token
                             ? caller_group_of(slice_text(caller->process.principal))
                             : CALLER_GROUP_NO_TOKEN;
    enum status st = dispatch_submit(access->config.dispatch, call, now_ns);
    if (st == STATUS_OK && !call->request->stale && caller->kind != CALLER_ADMIN) {
        list_init(&call->access_link);
        list_append(&access->allowed, &call->access_link);
    }
    return st;
}

/* Checks and submits the held calls if the policy has come, and otherwise ends those whose deadline
 * has passed. If the node stops first, ends them all. */
static void release_held(struct access *access, uint64_t now_ns)
{
    struct list calls;
    list_init(&calls);
    move_all(&access->held, &calls);
    access->held_count = 0;
    uint64_t wake_ns = UINT64_MAX;
    for (struct list *link; (link = list_pop(&calls)) != nullptr;) {
        struct dispatch_call *call = CONTAINER_OF(link, struct dispatch_call, access_link);
        bool is_due = call->deadline_ns <= now_ns;
        enum status st = is_due ? STATUS_NO_LEADER : access_call_status(access, call, now_ns);
        if (st == STATUS_NO_LEADER && !is_due) {
            list_append(&access->held, link);
            access->held_count++;
            wake_ns = min_u64(wake_ns, call->deadline_ns);
        } else if (st != STATUS_OK) {
            fail_call(call, st, nullptr);
        } else {
            const char *why = access_check(access, call->caller, call->request, call->role);
            st = why != nullptr ? STATUS_DENIED : submit_checked(access, call, now_ns);
            if (st != STATUS_OK) {
                fail_call(call, st, why);
            }
        }
    }
    loop_timer_set(access->held_timer, wake_ns);
}

/* Ends the calls that the policy no longer allows. A call with a submission under way may take
 * effect, so it is marked and stays a suspect until it is answered or that attempt has failed. */
static void check_suspects(struct access *access, uint64_t now_ns)
{
    struct list calls;
    list_init(&calls);
    move_all(&access->suspects, &calls);
    for (struct list *link; (link = list_pop(&calls)) != nullptr;) {
        struct dispatch_call *call = CONTAINER_OF(link, struct dispatch_call, access_link);
        if (!call->is_revoked) {
            const struct ruling ruling = ruling_of(access, call);
            if (ruling.kind <= RULING_KIND_UNRULED) {
                list_append(&access->allowed, link);
                continue;
            }
            call->is_revoked = true;
        }
        if (dispatch_is_undone(call)) {
            dispatch_refuse(access->config.dispatch, call, now_ns);
            fail_call(call, STATUS_DENIED, access_deny_revoked(access, call));
        } else {
            list_append(&access->suspects, link);
        }
    }
}

/* Answers a call that the dispatcher does not have. */
static void fail_call(struct dispatch_call *call, enum status status, const char *detail)
{
    const struct proto_reply reply = {
        .id = call->request->id,
        .method = call->request->method,
        .status = status,
        .detail = detail != nullptr ? slice_text(detail) : (struct slice){0},
    };
    call->on_done(call, &reply);
}

static void move_all(struct list *from, struct list *to)
{
    for (struct list *link; (link = list_pop(from)) != nullptr;) {
        list_append(to, link);
    }
}

/* Does nothing: the timer only wakes the loop, whose turn ends with access_turn(). */
static void on_held_timer(void *, uint64_t)
{
}
