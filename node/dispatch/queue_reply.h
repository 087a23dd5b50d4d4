/* Builds the replies to `describe` and `queues`, the reads that show permits and tickets. The rules
 * of read_reply.h apply. */
#ifndef NODE_DISPATCH_QUEUE_REPLY_H_
#define NODE_DISPATCH_QUEUE_REPLY_H_

#include "client/protocol/protocol.h"
#include "fsm/fsm.h"

/* Bytes in the `resume` of a page of `describe`: the number of its last permit or ticket. */
#define QUEUE_REPLY_RESUME_LEN 8u

/* Scratch memory that a reply points into. It serves one reply at a time. Zeroed, it is ready. */
struct queue_reply {
    struct key_view key;
    struct share_view *shares;  /* owned: room for the largest page; NULL until it is needed */
    struct proto_field *fields; /* owned: likewise */
    uint8_t resume[QUEUE_REPLY_RESUME_LEN];
};

void queue_reply_deinit(struct queue_reply *answer);

/* Add the answer to a valid request to `reply`, whose common fields are set already. */
void queue_reply_describe(struct queue_reply *answer, const struct fsm *fsm,
                          const struct proto_request *asked, struct proto_reply *reply);
void queue_reply_list(struct queue_reply *answer, const struct fsm *fsm,
                      const struct proto_request *asked, struct proto_reply *reply);

#endif
