/* Turns decoded messages into what the library's users get: a struct tenure_reply in one
 * allocation, or a struct tenure_failure with a readable message. */
#ifndef CLIENT_RPC_BASE_REPLY_H_
#define CLIENT_RPC_BASE_REPLY_H_

#include "client/protocol/protocol.h"
#include "client/tenure.h"

/* A reply with the outcome FULL has these fields, in this order: key, used, limit and waiting. */
#define REPLY_BLOCKED_FIELDS 4u

/* The inputs of reply_create(). They are only borrowed: the reply gets its own copies. */
struct reply_source {
    const struct proto_reply *reply; /* the decoded reply, whose status must be OK */
    /* The size of the encoded reply in bytes, and so an upper bound for its strings. */
    size_t message_len;
    const struct proto_request *request;
    uint64_t sent_ns; /* CLOCK_BOOTTIME before the request was written */
};

/* Builds the public reply in one allocation, which free() releases. Returns NULL if out of
 * memory. */
struct tenure_reply *reply_create(const struct reply_source *source);

/* Returns the description that begins with this reply, which must answer `describe`. */
static inline struct tenure_description *reply_description(struct tenure_reply *reply)
{
    return (struct tenure_description *)(void *)reply;
}

/* Returns a writable pointer to outcome `idx`, so that the library can change it before it returns
 * the reply to the application. */
struct tenure_outcome *reply_outcome(struct tenure_reply *reply, size_t idx);

/* Fills *out_failure from `status`, and returns the corresponding public error. `out_failure` and
 * `violation` may be NULL, and `detail` may be absent. */
enum tenure_error failure_set(struct tenure_failure *out_failure, enum status status,
                              struct slice detail, const struct violation *violation);

#define FAILURE_HINT_NO_CLUSTER                                                                    \
    "run `tenure doctor` on the node: it tells whether the node waits for others, or needs a "     \
    "join "                                                                                        \
    "token or `tenure cluster init`"

/* Appends a hint to the message. Does nothing if either argument is NULL. */
void failure_add_hint(struct tenure_failure *failure, const char *hint);

#endif
