/* Keeps a crowd of one client's waiting calls away from the node.
 *
 * A waiter at the node has a connection, and a ticket whose renewals are writes. So only the first
 * LINE_FRONT_MAX calls for a key wait there. The others stand in line behind them, and move up in
 * order of arrival. All of them need room at that key, which the cluster gives out in that order
 * anyway. */
#ifndef CLIENT_RPC_LINES_H_
#define CLIENT_RPC_LINES_H_

#include <semaphore.h>

#include "client/rpc/client.h"
#include "fsm/base/list.h"

#define LINE_FRONT_MAX 16u

/* One call's place in a line. Its fields are private to lines.c. */
struct line_place {
    struct lines *lines;
    struct line *line;
    struct list link; /* in line.behind, unless the call is at the front */
    int cancel_fd;
    /* The call learns from one of these that it has moved up. Only a call that must also poll its
     * `cancel_fd` spends a descriptor, an eventfd; otherwise `turn_fd` is -1. */
    sem_t turn;
    int turn_fd;
};

/* Joins the line for `key`. Returns true if the call may wait at the node at once. line_leave()
 * must follow in either case. A `cancel_fd` of 0 means that the call has none. */
bool line_join(struct tenure_client *client, struct slice ns, struct slice key, int cancel_fd,
               struct line_place *out_place);

/* After line_join() has returned false, waits until the call has moved up, but at most until
 * `until_ns` on the clock of `io`, or until the call's `cancel_fd` is readable. */
void line_wait(struct line_place *place, const struct io *io, uint64_t until_ns);

/* Leaves the line, and lets the next call move up. `ctx` is the place, so that this can serve as
 * the cleanup handler of a cancelled thread. */
void line_leave(void *ctx);

/* Frees a client's `lines`, in which no call may stand. Accepts NULL. */
void lines_destroy(struct lines *lines);

#endif
