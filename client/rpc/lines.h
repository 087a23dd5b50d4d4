/* Keeps a crowd of one client's waiting calls away from the node.
 *
 * A waiter at the node has a connection, and a ticket whose renewals are writes. So only the first
 * LINE_FRONT_MAX calls for a key wait there. The others stand in line behind them, and move up in
 * order of arrival. All of them need the key itself, so none could be granted out of turn. */
#ifndef CLIENT_RPC_LINES_H_
#define CLIENT_RPC_LINES_H_

#include "client/rpc/client.h"
#include "fsm/base/list.h"

#define LINE_FRONT_MAX 16u

/* One call's place in a line. Its fields are private to lines.c. */
struct line_place {
    struct lines *lines;
    struct line *line;
    struct list link; /* in line.behind, unless the call is at the front */
    int turn_fd;      /* an eventfd that is readable once the call has moved up, or -1 */
};

/* Joins the line for the key of `op`. Returns true if the call may wait at the node at once.
 * line_leave() must follow in either case. */
bool line_join(struct tenure_client *client, const struct op *op, struct line_place *out_place);

/* After line_join() has returned false, waits until the call has moved up, but at most until
 * `until_ns` on the clock of `io`, or until `cancel_fd` is readable; 0 means that there is none. */
void line_wait(const struct line_place *place, const struct io *io, int cancel_fd,
               uint64_t until_ns);

/* Leaves the line, and lets the next call move up. `ctx` is the place, so that this can serve as
 * the cleanup handler of a cancelled thread. */
void line_leave(void *ctx);

/* Frees a client's `lines`, in which no call may stand. Accepts NULL. */
void lines_destroy(struct lines *lines);

#endif
