/* A command that needs the lease table, from its arguments to its reply: one or more requests to
 * the dispatcher, one after the other. It does no input or output itself.
 *
 * A lock's value is the lease's metadata, and its owner too where it can be one. Most verbs are one
 * request. Two kinds read before they write:
 *
 *   acquiring   where the key seems to be held: a refusal then costs no log entry
 *   DEL         to learn owner and token; once more whenever the lease changes in between
 *
 * Only an outcome of the table becomes nil or 0. Every failure is an error, and none begins with
 * ERR, which phpredis turns into "held". */
#ifndef NODE_API_RESP_TASK_H_
#define NODE_API_RESP_TASK_H_

#include "client/protocol/protocol.h"
#include "node/api/resp/scan.h"
#include "node/api/resp/wire.h"

#define RESP_DATABASES 16u

enum resp_verb {
    RESP_VERB_GET,
    RESP_VERB_EXISTS,
    RESP_VERB_PTTL,
    RESP_VERB_TTL,
    RESP_VERB_TOKEN,
    RESP_VERB_PTTL_IF_MINE,
    RESP_VERB_SCAN,
    RESP_VERB_DEL,
    RESP_VERB_SET_NX,
    RESP_VERB_OBTAIN, /* set if absent or mine */
    RESP_VERB_EXPIRE, /* set the TTL if mine */
    RESP_VERB_EXTEND, /* add to the TTL if mine */
    RESP_VERB_RELEASE,
    RESP_VERB_DEERFLOW_TAKE, /* these three store `own:` or `del:` before the value */
    RESP_VERB_DEERFLOW_CLAIM,
    RESP_VERB_DEERFLOW_DESTROY,
};

/* How a write says done, held by another, and absent. */
enum resp_style {
    RESP_STYLE_NUMBER, /* 1, 0, 0 */
    RESP_STYLE_SIGNED, /* 1, 0, -1; a read says -3 in place of nil */
    RESP_STYLE_STATUS, /* OK, nil, nil */
};

/* What a command asks for. The slices are borrowed from it. */
struct resp_action {
    enum resp_verb verb;
    enum resp_style style;
    uint32_t database;
    struct slice key;
    struct slice value; /* SCAN: the pattern */
    uint64_t ttl_ms;
    uint64_t token_len; /* OBTAIN: redislock takes a value that begins alike for its own; 0: not */
    uint64_t cursor;    /* SCAN */
    uint64_t count;     /* SCAN */
};

/* What the tasks of a node share. */
struct resp_table {
    /* The owner of a key in this node's copy of the table, however old; absent: none, or no copy.
     */
    struct slice (*peek)(void *ctx, struct slice ns, struct slice key);
    void *ctx;
    struct rng rng; /* seeded differently on every node: identities of grants, cursors */
    struct resp_cursors cursors;
};

/* One of a connection, used again for each command. Zeroed at first. */
struct resp_task {
    struct proto_request request; /* the next one; it points into this struct */
    struct resp_action action;    /* likewise */
    struct key_item item;
    uint64_t identity;
    uint64_t refused_hash;  /* of the key that the last task could not acquire, or 0 */
    uint64_t released_hash; /* of the key that the last task released, or 0 */
    uint8_t key[KEY_LEN_MAX];
    uint8_t owner[OWNER_LEN_MAX];
    uint8_t meta[META_LEN_MAX];
};

/* Both return true if task->request is to be submitted, and false once the reply is written. */
bool resp_task_begin(struct resp_task *task, struct resp_table *table,
                     const struct resp_action *reconfig, struct resp_writer *writer);
bool resp_task_step(struct resp_task *task, struct resp_table *table,
                    const struct proto_reply *reply, struct resp_writer *writer);

#endif
