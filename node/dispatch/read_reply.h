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

#define READ_REPLY_INVITE_LEN 5u /* reply fields per listed invitation */
#define READ_REPLY_FIELDS_MAX (INVITES_MAX * READ_REPLY_INVITE_LEN)

/* Scratch memory that a reply points into. It serves one reply at a time. */
struct read_reply {
    struct lease_view *leases; /* owned */
    uint32_t cap;
    struct proto_field fields[READ_REPLY_FIELDS_MAX];
    char ids[INVITES_MAX][2 * INVITE_ID_LEN + 1];
};

void read_reply_init(struct read_reply *answer);
void read_reply_deinit(struct read_reply *answer);

/* Returns true if the reply to `asked` would show a lease whose TTL has run out at `clock_ms`. */
bool read_reply_shows_due(const struct fsm *fsm, const struct proto_request *asked,
                          uint64_t clock_ms);

/* Builds the reply to the read `asked` from the table. `clock_ms` is the cluster clock at the read
 * point, or 0 for a stale read. The reply is valid until `answer` is reused or the table
 * changes. */
void read_reply_make(struct read_reply *answer, const struct fsm *fsm,
                     const struct proto_request *asked, uint64_t clock_ms,
                     struct proto_reply *out_reply);

#endif
