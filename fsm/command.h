/* Commands: numbered operations as they stand in a log entry, and the one place where what an
 * operation may contain is decided.
 *
 * A command is an operation plus who numbered it: (origin, sequence), and the origin's mark below
 * which everything is confirmed. Every path (API, forwarded frame, log entry) ends in
 * op_validate(), so that a rule and its words exist once (hazard T5). */
#ifndef FSM_COMMAND_H_
#define FSM_COMMAND_H_

#include "fsm/base/violation.h"
#include "fsm/operations.h"

/* The newest format of entries and snapshots that this build knows; it reads all before it too.
 * Each is written in the oldest format that can express it, so that a cluster whose nodes are of
 * two releases goes on, and one that used nothing new may go back.
 *
 *   1  the first one
 *   2  configure, invite, admit, revoke, loss, and what they change in the state
 *   3  operations with flags (enum op_flag), and what they change in the state
 *
 * Tests build a node of an older release by defining it. */
#define FORMAT_FIRST 1u
#ifndef FORMAT_VERSION
#define FORMAT_VERSION 3u
#endif

/* A numbered operation. open_origin, settle, birth, restore, recover have no number: origin,
 * sequence and confirmed are 0. */
struct command {
    uint64_t origin;
    uint64_t sequence;  /* >= 1 */
    uint64_t confirmed; /* every sequence of the origin up to this one is confirmed; < sequence */
    struct op op;
};

/* A log entry of ours. `command_count` may be 0: then it only moves the clock. */
struct entry {
    uint64_t stamp_ms; /* the leader's cluster clock when the entry was closed */
    const struct command *commands;
    uint32_t command_count;
};

/* The oldest format in which an operation of this kind can be written; 0: there is no such kind. */
static inline uint32_t op_kind_format(uint64_t kind)
{
    return kind <= OP_KIND_LAST ? op_specs[kind].format : 0;
}

/* What the first two formats have no room for. The values are part of the log. */
enum op_flag {
    OP_FLAG_REDIS = 1,
    OP_FLAG_ADD = 2,
    OP_FLAG_EPHEMERAL = 4,
};

/* The flags of format 3. A later flag needs a later format, in op_format() and command_format(). */
#define OP_FLAGS_FORMAT_3 ((uint32_t)(OP_FLAG_REDIS | OP_FLAG_ADD | OP_FLAG_EPHEMERAL))

static inline uint32_t op_flags(const struct op *op)
{
    return (op->redis ? OP_FLAG_REDIS : 0u) | (op->add ? OP_FLAG_ADD : 0u) |
           (op->ephemeral ? OP_FLAG_EPHEMERAL : 0u);
}

/* The oldest format in which this operation can be written. 0 for a read without flags. */
static inline uint32_t op_format(const struct op *op)
{
    CHECK((op_flags(op) & ~OP_FLAGS_FORMAT_3) == 0);
    return (uint32_t)max_u64(op_flags(op) != 0 ? 3 : 0, op_kind_format(op->kind));
}

/* True if a settle may take back what this operation grants. It may not if the caller can learn of
 * the grant in another way: a Redis client may ask GET at another node. */
static inline bool op_grant_is_revocable(const struct op *op)
{
    return !op->redis;
}

/* True if a lease without an identity does not match the identity that this operation gives.
 * SET NX brings a new identity, and must not be granted a lease that exists already. */
static inline bool op_matches_identity_strictly(const struct op *op)
{
    return op->redis;
}

/* True for "redis:0" to "redis:15", the databases of the Redis port. */
bool redis_namespace(struct slice ns);

/* STATUS_OK, or STATUS_INVALID with *out_violation filled in. Does not look for a key named twice;
 * who cuts a request into commands has joined those. */
NODISCARD enum status op_validate(const struct op *op, struct violation *out_violation);

/* The single rules, for reads and for whoever has only one field to check. */
NODISCARD enum status namespace_validate(struct slice ns, struct violation *out_violation);
NODISCARD enum status key_validate(struct slice key, struct violation *out_violation);
NODISCARD enum status owner_validate(struct slice owner, struct violation *out_violation);
NODISCARD enum status settings_validate(const struct settings *settings,
                                        struct violation *out_violation);

/* The settings that a cluster is born with. */
struct settings settings_default(void);

/* True for kinds that carry (origin, sequence). */
static inline bool op_kind_numbered(enum op_kind kind)
{
    return op_spec(kind)->numbered;
}

#endif
