/* The table of operations: one row for each enum op_kind. The codecs of commands and results, the
 * validation and the leader's check of forwarded commands all read it. */
#ifndef FSM_OPERATIONS_H_
#define FSM_OPERATIONS_H_

#include "fsm/base/check.h"
#include "fsm/types.h"

/* The fields that a command can carry. A command has those of its row, in this order; `?` marks
 * one that is nil when absent. Names, hashes and identities are bin. */
enum op_field {
    OP_FIELD_NS = 1 << 0,
    OP_FIELD_OWNER = 1 << 1,
    OP_FIELD_TTL_MS = 1 << 2,
    OP_FIELD_DESTROY = 1 << 3,
    OP_FIELD_GRACE_MS = 1 << 4, /* ? nil unless the claim has `adopt` */
    OP_FIELD_REESTABLISH = 1 << 5,
    OP_FIELD_SET_VERSION = 1 << 6,   /* ? nil if the caller gave no set version */
    OP_FIELD_KEY = 1 << 7,           /* the key of an operation on exactly one key */
    OP_FIELD_KEY_IF_TOKEN = 1 << 8,  /* ? the if_token of the key in OP_FIELD_KEY */
    OP_FIELD_KEY_META = 1 << 9,      /* ? the metadata of that key */
    OP_FIELD_KEY_IDENTITY = 1 << 10, /* ? the identity of that key */
    OP_FIELD_KEYS = 1 << 11,         /* a list of keys: [[key if_token? meta? identity?] ...] */
    OP_FIELD_BARE_KEYS = 1 << 12,    /* a list of keys without metadata: [[key if_token?] ...] */
    /* The rest belong to operations without a namespace. */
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
    OP_FIELD_FIRST_SETTINGS = 1 << 25, /* [the 9 settings of format 1] */
    OP_FIELD_SETTINGS = 1 << 26,       /* [11 settings?]; nil leaves a setting as it is */
};

/* Which nodes may forward an operation to the leader. */
enum op_forwarder {
    OP_FORWARDER_NONE,      /* only the leader itself or an offline tool writes it */
    OP_FORWARDER_PERMANENT, /* any node that is not ephemeral */
    OP_FORWARDER_ANY,
};

/* The fields that follow the common header in an encoded result whose status is OK. */
enum op_result {
    OP_RESULT_NONE,
    OP_RESULT_OUTCOMES, /* [outcome ...], one for each key */
    /* The result of renew_all: count, set_version, list_again, and the departures as [[key token
     * reason] ...]. */
    OP_RESULT_SET,
    OP_RESULT_COUNT,   /* the single field result.count */
    OP_RESULT_ORIGIN,  /* the number of the new origin */
    OP_RESULT_SETTLED, /* two bools: settled_applied, settled_ended */
};

struct op_spec {
    const char *name;
    uint8_t format; /* the oldest format version that has this operation */
    bool numbered;  /* true if its commands carry origin, sequence and confirmed */
    enum op_forwarder forwarder;
    enum op_result result;
    uint32_t fields; /* bit mask of enum op_field */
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
