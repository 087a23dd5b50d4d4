/* Builds the reply to a read from a table that has reached the read point.
 *
 * The table's own clock decides which leases exist, not the leader's. A lease that is due (its TTL
 * has run out) by the leader's clock may still be renewed under the next leader's timestamp, so it
 * must not be reported as absent before an entry has ended it. The read waits for that entry
 * instead (read_reply_shows_due). A lease's remaining time is counted from the later of the two
 * clocks. */
#ifndef NODE_DISPATCH_READ_REPLY_H_
#define NODE_DISPATCH_READ_REPLY_H_

#include "client/protocol/protocol.h"
#include "fsm/fsm.h"
#include "node/dispatch/queue_reply.h"

/* Number of fields per invitation in the reply that lists the invitations to join the cluster. */
#define READ_REPLY_INVITE_LEN 5u
#define READ_REPLY_FIELDS_MAX (INVITES_MAX * READ_REPLY_INVITE_LEN)

/* Scratch memory that a reply points into. It serves one reply at a time. */
struct read_reply {
    /* Owned: the array of leases that the reply lists. */
    struct lease_view *leases;
    uint32_t cap;
    struct proto_field fields[READ_REPLY_FIELDS_MAX];
    char ids[INVITES_MAX][2 * INVITE_ID_LEN + 1];
    struct queue_reply queues;
};

void read_reply_init(struct read_reply *answer);
void read_reply_deinit(struct read_reply *answer);

/* Returns true if the reply to `asked` would show a lease whose TTL has run out at `clock_ms`. */
bool read_reply_shows_due(const struct fsm *fsm, const struct proto_request *asked,
                          uint64_t clock_ms);

/* Builds the reply to the read `asked` from the lease table. `clock_ms` is the cluster clock that
 * the leader gave with the read index, or 0 for a stale read. The reply is valid until `answer` is
 * reused or the table changes. */
void read_reply_make(struct read_reply *answer, const struct fsm *fsm,
                     const struct proto_request *asked, uint64_t clock_ms,
                     struct proto_reply *out_reply);

#endif
