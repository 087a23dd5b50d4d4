/* What the client asks of the world: a few functions, so that tests and simulations can stand in
 * for sockets and clocks. */
#ifndef CLIENT_RPC_IO_H_
#define CLIENT_RPC_IO_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"

/* Why a wait is over. */
enum io_event {
    IO_EVENT_READABLE, /* something has come on the connection, or its end */
    IO_EVENT_CANCELLED,
    IO_EVENT_TIME,
};

struct io {
    void *ctx;

    /* OK; NOT_CONNECTED when nobody listens there (yet); NODE_ENDED and NODE_FAILED when nobody
     * ever will; DENIED; TOO_LARGE when no socket can have such a path; NO_MEMORY when this process
     * has no descriptor left. */
    enum status (*connect)(void *ctx, const char *path, int *out_conn);

    /* OK when the last byte was handed over; else NOT_CONNECTED or DEADLINE, and it was not. Where
     * it has to wait the deadline has also come when `cancel_fd` can be read; 0: nobody cancels. */
    enum status (*send)(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                        int cancel_fd);

    /* Append what has come, or wait for it. OK: something was appended. NOT_CONNECTED: there is no
     * more. DEADLINE: nothing came until then, and nothing can come any more: the receiving side is
     * shut, so that the node learns that its answer was not taken. A deadline of 0 only looks:
     * DEADLINE then says that the connection is idle and healthy. */
    enum status (*receive)(void *ctx, int conn, struct buf *in, uint64_t deadline_ns);

    /* `ours` is false in a child of the process that opened it: then the connection itself lives
     * on, and the child's copy may be closed already. */
    void (*close)(void *ctx, int conn, bool ours);

    uint64_t (*now)(void *ctx); /* CLOCK_BOOTTIME, ns */

    /* Wait for the connection (-1: none), and until then. CANCELLED: `cancel_fd` can be read; 0:
     * nobody cancels it. */
    enum io_event (*await)(void *ctx, int conn, int cancel_fd, uint64_t until_ns);

    /* One client more (1) or less (-1) has this io. NULL: nobody counts them. */
    void (*count)(void *ctx, int change);
};

/* Unix sockets and the kernel's clock. Needs no context. */
const struct io *io_system(void);

#endif
