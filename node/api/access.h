/* Enforces access control for all front ends of a node; authorize.h decides what is allowed. It
 * turns tokens into callers, holds requests back until the replicated policy (fsm/codec/policy.h)
 * is known, counts and logs denials, and slows down wrong secrets.
 *
 * A front end makes a caller with caller_init(), passes a token to access_login(), and gives
 * the caller to front_end_submit() with each request. That also ends a waiting request whose right
 * is revoked. Only for a stream of changes must the front end listen for changes of the policy
 * itself, and leave out the namespaces that access_may_read() refuses. */
#ifndef NODE_API_ACCESS_H_
#define NODE_API_ACCESS_H_

#include "fsm/base/list.h"
#include "node/api/call_meter.h"
#include "node/api/fields.h"
#include "node/api/throttle.h"
#include "node/dispatch/dispatch.h"
#include "node/log/log.h"

/* A token is this prefix and 64 hexadecimal digits. */
#define ACCESS_TOKEN_PREFIX "tenure_"
#define ACCESS_TOKEN_LEN    (sizeof ACCESS_TOKEN_PREFIX - 1 + 64u)

/* Returns true if a secret has the form of a token, and so is not meant as a password. */
static inline bool access_is_token(struct slice secret)
{
    return secret.len == ACCESS_TOKEN_LEN &&
           slice_starts_with(secret, slice_text(ACCESS_TOKEN_PREFIX));
}

struct access;

struct access_config {
    struct loop *loop;
    struct log *log;
    struct dispatch *dispatch;
    bool ephemeral;
};

/* Borrows what `config` points to. Destroy the module after the front ends, and before the loop. */
struct access *access_create(const struct access_config *config);
void access_destroy(struct access *access);

/* Acts on a change of the policy. Call it in every turn of the loop, before dispatch_turn(). */
void access_turn(struct access *access, uint64_t now_ns);

/* One attempt to log in, embedded in the front end's struct for a connection or request. */
struct login {
    /* Set by the front end. It is called once, from a timer, if the attempt had to wait. */
    void (*on_done)(struct login *login);

    /* The verdict: OK, DENIED for a wrong secret, or NO_LEADER if the node does not know the token
     * and cannot tell whether its policy was current. `detail` is a static string, or NULL. */
    enum status status;
    const char *detail;
    bool is_learned; /* with NO_LEADER: the token has arrived meanwhile, so a repeat is accepted */

    /* The remaining fields are private. */
    struct throttle_wait wait;
    struct access *access;
    const struct caller *caller;
    struct list link; /* in the list of logins that wait for the leader's word */
    uint64_t since_ns;
    uint8_t hash[CALLER_HASH_LEN];
};

/* Checks `token`, and if it is valid, stores it in *caller. If `name` is not absent, it must be the
 * token's principal. Returns true if the front end may act on login->status at once, as it always
 * may for a valid token. Otherwise it must keep `caller`, and neither answer nor read on, until
 * login->on_done. */
[[nodiscard]] bool access_login(struct access *access, struct login *login, struct caller *caller,
                                struct slice name, struct slice token);

/* Like access_login(), for a port's password, which the front end has compared: `matches`. A right
 * password waits as a wrong one does, or a guesser would not have to wait for the answer. */
[[nodiscard]] bool access_login_password(struct access *access, struct login *login,
                                         const struct caller *caller, bool matches);

/* Ends an attempt whose client is gone. Does nothing if `login` is zeroed or does not wait. */
void access_login_cancel(struct login *login);

/* Returns NULL if the caller may make the request, which needs at least `role` (or 0) beside the
 * role of its method. Otherwise counts and logs the denial, and returns its reason, which is valid
 * until the next call. */
const char *access_check(struct access *access, const struct caller *caller,
                         const struct proto_request *request, enum access_role role);

/* Like access_check(), for a watch of the namespace `ns`, or of all if that is absent. */
const char *access_check_watch(struct access *access, const struct caller *caller, struct slice ns);

/* Returns true if the caller may see the name and the leases of the namespace `ns`, or of all
 * namespaces if that is absent. Counts and logs nothing. */
bool access_may_read(const struct access *access, const struct caller *caller, struct slice ns);

/* Removes from a status the names that the caller may not read: that of the largest namespace, and
 * that of a shared owner, which may be from any namespace. */
void access_hide_names(const struct access *access, const struct caller *caller,
                       struct fields *status);

/* Returns true if the caller has logged in with a token that the policy no longer has. */
bool access_is_revoked(const struct access *access, const struct caller *caller);

/* Returns OK if access_check() can judge the request. It cannot if the request needs a rule and no
 * leader has sent the policy since this node started. The result is then NO_LEADER while the policy
 * may still come, and otherwise says why the node takes no calls. */
[[nodiscard]] enum status access_policy_status(const struct access *access,
                                               const struct caller *caller,
                                               const struct proto_request *request);

/* Like access_policy_status(), for a call whose `caller`, `role` and `submitted_ns` are set. The
 * result is also NO_LEADER while no rule allows the call, but the leader may have one that does. */
[[nodiscard]] enum status access_call_status(struct access *access,
                                             const struct dispatch_call *call, uint64_t now_ns);

/* Like dispatch_submit(), for a call whose access_call_status() is `policy_status`. If that is
 * NO_LEADER, holds the call back, and checks it when the policy has come.
 * Ends a call with DENIED if the policy changes against it before it can have taken effect. */
[[nodiscard]] enum status access_submit(struct access *access, struct dispatch_call *call,
                                        enum status policy_status, uint64_t now_ns);

/* Counts and logs the denial of a call that has `is_revoked`, and returns its reason as
 * access_check() does. */
const char *access_deny_revoked(struct access *access, const struct dispatch_call *call);

/* Embedded in a front end's struct. `on_change` is called after each change of the policy, from
 * inside access_turn(), and may remove its own listener. */
struct access_listener {
    void (*on_change)(struct access_listener *listener);
    struct list link; /* private */
};
void access_listen(struct access *access, struct access_listener *listener);
void access_unlisten(struct access_listener *listener);

/* Returns the node's one meter, which lives here because every front end has this module. */
struct call_meter *access_meter(struct access *access);

void access_add_status(const struct access *access, struct fields *out_fields);
void access_add_metrics(const struct access *access, struct fields *out_fields);

#endif
