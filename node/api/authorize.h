/* Decides whether a caller may make a request: first by the caller's kind, and then by the rules of
 * the access policy. It also words the reason for a denial. Pure; access.h acts on the decision. */
#ifndef NODE_API_AUTHORIZE_H_
#define NODE_API_AUTHORIZE_H_

#include "client/protocol/protocol.h"
#include "fsm/base/phrases.h"
#include "fsm/codec/policy.h"
#include "node/api/caller.h"

#define AUTHORIZE_DETAIL_LEN   512u
#define AUTHORIZE_DETAIL_TOKEN "the token is wrong or " PHRASE_REVOKED

/* Returns NULL if this kind of caller may make the request at all, and otherwise a static string
 * with the reason. */
const char *authorize(enum caller_kind caller, const struct proto_request *request);

/* What a request needs from the rules. */
struct need {
    enum access_role role;
    struct slice ns;    /* absent: all namespaces */
    struct slice owner; /* the owner of a write, to which a rule's prefix applies; or absent */
};

enum ruling_kind {
    RULING_KIND_ALLOWED,
    RULING_KIND_UNRULED, /* no rule allows it, but the mode is not `enforce` */
    RULING_KIND_LACKS_ROLE,
    RULING_KIND_BAD_TOKEN, /* the caller's token is not in the policy, or it needs one */
};

struct ruling {
    const char *barred; /* why the request is denied whatever the rules say, or NULL */
    struct need need;
    enum ruling_kind kind;  /* what the rules say */
    struct slice principal; /* the caller's principal, or one of them; absent if it has none */
    /* The prefix of a rule that would allow the request for another owner, or absent. */
    struct slice owner_prefix;
};

/* Decides about a request that needs at least `role` (or 0) beside the role of its method.
 * `is_ephemeral` describes this node. The result points into the policy and the request. */
struct ruling authorize_request(const struct policy *policy, const struct caller *caller,
                                const struct proto_request *request, enum access_role role,
                                bool is_ephemeral);

/* Like authorize_request(), but applies only the rules. */
struct ruling authorize_rules(const struct policy *policy, const struct caller *caller,
                              const struct need *need);

/* Says why the rules do not allow a request. Returns a static string, or `room`. */
const char *authorize_explain(const struct policy *policy, const struct caller *caller,
                              const struct ruling *ruling, char room[AUTHORIZE_DETAIL_LEN]);

/* Calls `cb` with the name of each of the caller's principals, until it returns true. Returns true
 * if it did. A name may come twice. */
bool authorize_principals(const struct policy *policy, const struct caller *caller,
                          bool (*cb)(void *ctx, struct slice principal), void *ctx);

#endif
