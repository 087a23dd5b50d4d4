/* From decoded messages to what users get: replies in one block of memory, failures in words. */
#ifndef CLIENT_RPC_REPLY_H_
#define CLIENT_RPC_REPLY_H_

#include "client/protocol/protocol.h"
#include "client/tenure.h"

/* What a reply is built from. Borrows everything; the result owns copies. */
struct reply_source {
    const struct proto_reply *reply; /* with status OK */
    size_t message_len;              /* of the reply in bytes: bounds its texts */
    const struct proto_request *request;
    uint64_t sent_ns; /* CLOCK_BOOTTIME before the request was written */
};

/* NULL when memory ends. Freed with free(). */
struct tenure_reply *reply_create(const struct reply_source *source);

/* An outcome of a reply that the caller owns, to be amended before it is handed out. */
struct tenure_outcome *reply_outcome(struct tenure_reply *reply, size_t idx);

/* `out_failure` may be NULL. `detail` and `violation` may be NULL, too. Returns the error. */
enum tenure_error failure_set(struct tenure_failure *out_failure, enum status status,
                              struct slice detail, const struct violation *violation);

#endif
