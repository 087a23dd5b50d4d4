/* The table of operations: one row for each enum op_kind. The codecs of commands and results, the
 * validation and the leader's check of forwarded commands all read it. */
#ifndef FSM_CODEC_OPERATIONS_H_
#define FSM_CODEC_OPERATIONS_H_

#include "fsm/base/check.h"
#include "fsm/codec/types.h"

/* The fields that an encoded command can carry. A command has those that op_specs lists for its
 * kind, in this order; `?` marks one that is nil when absent. Names, hashes and identities are
 * MessagePack bin values. */
enum op_field {
    OP_FIELD_NS = 1 << 0,
    OP_FIELD_OWNER = 1 << 1,
    OP_FIELD_TTL_MS = 1 << 2,
    OP_FIELD_DESTROY = 1 << 3,
    OP_FIELD_GRACE_MS = 1 << 4, /* the grace period; nil unless the claim has `adopt` */
    OP_FIELD_REESTABLISH = 1 << 5,
    /* For renew_all: the version of the owner's set of leases that the caller last saw, or nil. */
    OP_FIELD_SET_VERSION = 1 << 6,
    OP_FIELD_KEY = 1 << 7, /* the key of an operation on exactly one key */
    /* The token that the lease of the operation's single key must have, or nil for any. */
    OP_FIELD_KEY_IF_TOKEN = 1 << 8,
    OP_FIELD_KEY_META = 1 << 9, /* new metadata for the single key's lease, or nil */
    /* The identity (opaque bytes that must match the lease's) for the single key, or nil. */
    OP_FIELD_KEY_IDENTITY = 1 << 10,
    /* A list of keys, each as [key if_token? meta? identity?], where `?` may be nil. */
    OP_FIELD_KEYS = 1 << 11,
    OP_FIELD_BARE_KEYS = 1 << 12, /* a list of keys without metadata: [[key if_token?] ...] */
    /* This and the following fields belong to operations without a namespace. This one is the hash
     * of a join token's secret. */
    OP_FIELD_INVITE = 1 << 13,
    OP_FIELD_CLUSTER_ID = 1 << 14,
    OP_FIELD_NOW_S = 1 << 15,
    OP_FIELD_UNTIL_S = 1 << 16,
    OP_FIELD_USES = 1 << 17,
    OP_FIELD_NODE_ID = 1 << 18,
    OP_FIELD_NONCE = 1 << 19,
    OP_FIELD_TARGET_ORIGIN = 1 << 20,
    OP_FIELD_TARGET_SEQUENCE = 1 << 21,
    OP_FIELD_GENERATION = 1 << 22,
    OP_FIELD_GENERATION_RANDOM = 1 << 23,
    OP_FIELD_TOKEN_FLOOR = 1 << 24,
    OP_FIELD_FIRST_SETTINGS = 1 << 25, /* an array of the 9 settings that format 1 has */
    OP_FIELD_SETTINGS = 1 << 26,       /* an array of all settings; nil leaves one as it is */
    OP_FIELD_IF_EXPIRY_MS = 1 << 27,   /* swap; it stands before the key */
    OP_FIELD_ACCESS = 1 << 29,         /* an encoded change of the access policy */
};

/* Which nodes may forward an operation to the leader. */
enum op_forwarder {
    /* No node may forward the operation: only the leader itself or an offline tool writes it. */
    OP_FORWARDER_NONE,
    OP_FORWARDER_PERMANENT, /* any node but an ephemeral one may forward the operation */
    OP_FORWARDER_ANY,
};

/* The fields that follow the common header in an encoded result whose status is OK. */
enum op_result {
    OP_RESULT_NONE,
    OP_RESULT_OUTCOMES, /* an array with one outcome for each key */
    /* An array with one outcome, then that outcome's field `queued`, or nil for `shares_ticket`. */
    OP_RESULT_ACQUIRED,
    /* The result of renew_all: the fields count, set_version and list_again of struct result, then
     * the leases that the owner has lost, each as [key token reason]. */
    OP_RESULT_SET,
    OP_RESULT_COUNT,  /* one number, such as how many leases were ended */
    OP_RESULT_ORIGIN, /* the number of the session (origin) just opened for a node */
    /* Two bools about a command that a settle cancelled: whether it had been applied, and whether a
     * lease that it granted was revoked. */
    OP_RESULT_SETTLED,
};

struct op_spec {
    const char *name;
    uint8_t format; /* the oldest format version that has this operation */
    /* True if the operation's commands carry the sending node's session (origin) and sequence
     * numbers, so that a retry is executed only once. */
    bool numbered;
    enum op_forwarder forwarder;
    enum op_result result;
    uint32_t fields; /* the fields that its commands carry: a bit mask of enum op_field */
    uint32_t field_count;
};

/* The properties of each operation, indexed by enum op_kind. Row 0 is unused and all zero. */
extern const struct op_spec op_specs[OP_KIND_LAST + 1];

static inline const struct op_spec *op_spec(enum op_kind kind)
{
    CHECK((size_t)kind <= OP_KIND_LAST);
    return &op_specs[kind];
}

#endif
