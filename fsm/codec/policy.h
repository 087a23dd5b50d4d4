/* The access policy: a mode, the credentials of principals, their rules, and quotas.
 *
 * The state machine stores and changes it, but applies only its quotas. The client's node checks
 * the rules (node/api/authorize.h), because a check during apply would let replicas diverge.
 *
 * A principal is a name, and exists as long as a record has that name. The policy is small and
 * rarely changes, so it is kept encoded, with an index of its records. The same bytes go into
 * snapshots and to other nodes:
 *
 *   [version mode [[kind principal subject owner_prefix number] ...]] */
#ifndef FSM_CODEC_POLICY_H_
#define FSM_CODEC_POLICY_H_

#include "fsm/base/buf.h"
#include "fsm/base/violation.h"
#include "fsm/codec/access_role.h"
#include "fsm/codec/types.h"

#define POLICY_FORMAT 4u /* the oldest format version that has a policy */

#define POLICY_PRINCIPALS_MAX 256u
#define POLICY_TOKENS_MAX     4u /* of one principal */
#define POLICY_RULES_MAX      1024u
#define POLICY_BINDINGS_MAX   1024u /* of uids and gids together */
#define POLICY_QUOTAS_MAX     256u
#define POLICY_DETAIL_LIMITS                                                                       \
    "the policy has room for 256 principals with 4 tokens each, 1024 rules, 1024 uids and gids, "  \
    "and 256 quotas"

#define POLICY_HASH_LEN       32u
#define POLICY_TOKEN_ID_LEN   8u   /* users name a token by this many bytes of its hash */
#define POLICY_CHANGE_LEN_MAX 512u /* of an encoded change */
#define POLICY_LEN_MAX        (1024u * 1024u)

/* What happens to a caller without a token whom no rule allows a request. The values are stored. */
enum policy_mode {
    POLICY_MODE_OFF = 0,   /* the request is served */
    POLICY_MODE_AUDIT = 1, /* it is served, counted and logged */
    POLICY_MODE_ENFORCE = 2,
};

/* The kinds of record, and the fields of struct policy_record that each uses. The values are
 * stored. */
enum policy_kind {
    POLICY_KIND_TOKEN = 1, /* principal; subject: the token's SHA-256 */
    POLICY_KIND_UID = 2,   /* principal; number */
    POLICY_KIND_GID = 3,
    /* principal; subject: a namespace, or a prefix and `*`; number: the role; owner_prefix */
    POLICY_KIND_RULE = 4,
    POLICY_KIND_QUOTA = 5, /* subject: a namespace; number: its most leases, or 0 for no limit */
    /* The remaining kinds occur only in changes. */
    POLICY_KIND_MODE = 6,      /* number: the new mode */
    POLICY_KIND_PRINCIPAL = 7, /* principal: all of its records are removed */
};

/* A field that the kind does not use is empty or 0. */
struct policy_record {
    enum policy_kind kind;
    struct slice principal;
    struct slice subject;
    struct slice owner_prefix;
    uint64_t number;
};

/* Adds a record, which replaces an earlier one about the same thing, or removes one. To remove a
 * token, `subject` is its id, and there is no principal. To remove a rule or quota, `number` is 0.
 */
struct policy_change {
    bool remove;
    struct policy_record record;
};

/* A zeroed struct is the policy of a cluster that never had one. Others may read all fields. */
struct policy {
    uint64_t version; /* the number of changes so far */
    enum policy_mode mode;
    uint64_t digest;
    struct buf bytes; /* the encoded policy; empty at version 0 */
    /* Owned, and points into `bytes`. Sorted by kind, and then rules by principal and subject, uids
     * and gids by number and principal, and the others by subject. */
    struct policy_record *records;
    uint32_t count;
};

void policy_deinit(struct policy *policy);

/* Replaces the policy by a copy of the encoded one. Returns MALFORMED, or LIMIT if that has too
 * many records, and then changes nothing. */
[[nodiscard]] enum status policy_load(struct policy *policy, struct slice bytes);

/* Applies a valid change, and stores how many records it changed. The version grows unless that is
 * 0. Returns OK, or LIMIT and changes nothing. No CHECK of the change, since policy_drop_tokens
 * applies one that no caller may send; the new policy is checked instead. */
[[nodiscard]] enum status policy_apply(struct policy *policy, const struct policy_change *change,
                                       uint64_t *out_count);
void policy_drop_tokens(struct policy *policy);

/* Returns the first record that does not sort before `probe`, or policy_end(). */
const struct policy_record *policy_seek(const struct policy *policy,
                                        const struct policy_record *probe);

static inline const struct policy_record *policy_end(const struct policy *policy)
{
    return policy->count == 0 ? policy->records : policy->records + policy->count;
}

/* Returns the token or quota with this subject, or NULL. */
const struct policy_record *policy_find(const struct policy *policy, enum policy_kind kind,
                                        struct slice subject);

static inline bool policy_has_tokens(const struct policy *policy)
{
    return policy->count > 0 && policy->records[0].kind == POLICY_KIND_TOKEN;
}

/* Returns true if the rule is about the namespace `ns`. An absent `ns` stands for all of them. */
bool policy_rule_covers(const struct policy_record *rule, struct slice ns);

[[nodiscard]] enum status policy_change_validate(const struct policy_change *change,
                                                 struct violation *out_violation);
void policy_change_encode(const struct policy_change *change, struct buf *out);

/* Returns true if `bytes` is one valid change. *out_change points into them. */
[[nodiscard]] bool policy_change_decode(struct slice bytes, struct policy_change *out_change);

/* Return the names that users see, such as "enforce" and "lock". */
const char *policy_mode_name(enum policy_mode mode);
const char *policy_role_name(enum access_role role);

#endif
