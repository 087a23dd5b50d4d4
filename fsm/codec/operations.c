/* A released row is part of the log's format and must not change. A new row needs a new format,
 * since the releases that know the existing ones could not read it. */
#include "fsm/codec/operations.h"

#define FIELDS(mask) (mask), (uint32_t)__builtin_popcount(mask)

#define OWNED (OP_FIELD_NS | OP_FIELD_OWNER)
#define TIMED (OWNED | OP_FIELD_TTL_MS)
#define CLUSTER                                                                                    \
    (OP_FIELD_CLUSTER_ID | OP_FIELD_GENERATION | OP_FIELD_GENERATION_RANDOM | OP_FIELD_TOKEN_FLOOR)
#define INVITE (OP_FIELD_INVITE | OP_FIELD_NOW_S)

/* The properties of each operation. The columns are: name, oldest format version, whether its
 * commands have sequence numbers, which nodes may forward it, layout of the result, fields. */
const struct op_spec op_specs[OP_KIND_LAST + 1] = {
    [OP_KIND_TAKE] = {"take", 1, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                      FIELDS(TIMED | OP_FIELD_KEY | OP_FIELD_KEY_META | OP_FIELD_KEY_IDENTITY)},
    [OP_KIND_CLAIM] = {"claim", 1, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                       FIELDS(TIMED | OP_FIELD_DESTROY | OP_FIELD_GRACE_MS | OP_FIELD_KEYS)},
    [OP_KIND_RENEW] = {"renew", 1, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                       FIELDS(TIMED | OP_FIELD_REESTABLISH | OP_FIELD_KEYS)},
    [OP_KIND_HEARTBEAT] = {"heartbeat", 1, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                           FIELDS(TIMED | OP_FIELD_KEY | OP_FIELD_KEY_IF_TOKEN)},
    [OP_KIND_RELEASE] = {"release", 1, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                         FIELDS(OWNED | OP_FIELD_BARE_KEYS)},
    [OP_KIND_RENEW_ALL] = {"renew_all", 1, true, OP_FORWARDER_ANY, OP_RESULT_SET,
                           FIELDS(TIMED | OP_FIELD_SET_VERSION)},
    [OP_KIND_RELEASE_ALL] = {"release_all", 1, true, OP_FORWARDER_ANY, OP_RESULT_COUNT,
                             FIELDS(OWNED)},
    [OP_KIND_PURGE] = {"purge", 1, true, OP_FORWARDER_PERMANENT, OP_RESULT_COUNT,
                       FIELDS(OP_FIELD_NS)},
    [OP_KIND_OPEN_ORIGIN] = {"open_origin", 1, false, OP_FORWARDER_ANY, OP_RESULT_ORIGIN,
                             FIELDS(OP_FIELD_NODE_ID | OP_FIELD_NONCE)},
    [OP_KIND_SETTLE] = {"settle", 1, false, OP_FORWARDER_ANY, OP_RESULT_SETTLED,
                        FIELDS(OP_FIELD_TARGET_ORIGIN | OP_FIELD_TARGET_SEQUENCE)},
    [OP_KIND_BOOTSTRAP] = {"birth", 1, false, OP_FORWARDER_NONE, OP_RESULT_NONE,
                           FIELDS(CLUSTER | OP_FIELD_FIRST_SETTINGS)},
    [OP_KIND_RESTORE] = {"restore", 1, false, OP_FORWARDER_NONE, OP_RESULT_NONE, FIELDS(CLUSTER)},
    [OP_KIND_RECOVER] = {"recover", 1, false, OP_FORWARDER_NONE, OP_RESULT_NONE, FIELDS(CLUSTER)},
    [OP_KIND_CONFIGURE] = {"configure", 2, true, OP_FORWARDER_PERMANENT, OP_RESULT_NONE,
                           FIELDS(OP_FIELD_SETTINGS)},
    [OP_KIND_INVITE] = {"invite", 2, true, OP_FORWARDER_PERMANENT, OP_RESULT_NONE,
                        FIELDS(INVITE | OP_FIELD_UNTIL_S | OP_FIELD_USES)},
    [OP_KIND_ADMIT] = {"admit", 2, true, OP_FORWARDER_PERMANENT, OP_RESULT_NONE,
                       FIELDS(INVITE | OP_FIELD_NODE_ID)},
    [OP_KIND_REVOKE] = {"revoke", 2, true, OP_FORWARDER_PERMANENT, OP_RESULT_COUNT, FIELDS(INVITE)},
    [OP_KIND_LOSS] = {"loss", 2, true, OP_FORWARDER_PERMANENT, OP_RESULT_NONE,
                      FIELDS(OP_FIELD_TOKEN_FLOOR)},
    [OP_KIND_ACQUIRE] = {"acquire", 4, true, OP_FORWARDER_ANY, OP_RESULT_ACQUIRED,
                         FIELDS(TIMED | OP_FIELD_KEY | OP_FIELD_KEY_META | OP_FIELD_KEY_IDENTITY)},
    [OP_KIND_WITHDRAW] = {"withdraw", 4, true, OP_FORWARDER_ANY, OP_RESULT_COUNT,
                          FIELDS(OWNED | OP_FIELD_KEY)},
    [OP_KIND_ACCESS] = {"access", 4, true, OP_FORWARDER_PERMANENT, OP_RESULT_SET,
                        FIELDS(OP_FIELD_ACCESS)},
    [OP_KIND_CLOSE_CHANNEL] = {"close_channel", 4, true, OP_FORWARDER_ANY, OP_RESULT_NONE,
                               FIELDS(0)},
    [OP_KIND_SWAP] = {"swap", 4, true, OP_FORWARDER_ANY, OP_RESULT_OUTCOMES,
                      FIELDS(TIMED | OP_FIELD_IF_EXPIRY_MS | OP_FIELD_KEY | OP_FIELD_KEY_IF_TOKEN |
                             OP_FIELD_KEY_META | OP_FIELD_KEY_IDENTITY)},
};
