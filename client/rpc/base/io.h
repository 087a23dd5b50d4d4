/* The client's interface to sockets and the clock, as a table of functions, so that tests and
 * simulations can replace them. */
#ifndef CLIENT_RPC_BASE_IO_H_
#define CLIENT_RPC_BASE_IO_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"

struct pollfd;

/* Why io.await() returned. */
enum io_event {
    IO_EVENT_READABLE, /* the connection has data, or was closed */
    IO_EVENT_CANCELLED,
    IO_EVENT_TIME,
};

struct io {
    void *ctx;

    /* Connects to the socket at `path`. Returns OK; NOT_CONNECTED if no node listens there yet;
     * NODE_ENDED or NODE_FAILED if none ever will; DENIED without permission; TOO_LARGE if the path
     * does not fit a socket address; or NO_MEMORY if this process is out of descriptors. */
    enum status (*connect)(void *ctx, const char *path, int *out_conn);

    /* Sends all of `bytes`. Returns OK once the last byte is written; after NOT_CONNECTED or
     * DEADLINE it was not written. A blocked send also returns DEADLINE when `cancel_fd` becomes
     * readable; pass 0 for no cancellation. */
    enum status (*send)(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                        int cancel_fd);

    /* Waits for data and appends it to `in`. Returns OK if it appended some, and NOT_CONNECTED at
     * the end of the stream. If nothing arrives in time, it shuts down the receiving side, so that
     * the node learns that its reply was not delivered, and returns DEADLINE. A `deadline_ns` of 0
     * only polls and shuts nothing down: DEADLINE then means that the connection is idle and
     * healthy. */
    enum status (*receive)(void *ctx, int conn, struct buf *in, uint64_t deadline_ns);

    /* Closes a connection. `ours` is false in a child of the process that opened it: the parent's
     * connection must then stay usable, and the child's copy may already be closed. */
    void (*close)(void *ctx, int conn, bool ours);

    uint64_t (*now)(void *ctx); /* returns CLOCK_BOOTTIME in nanoseconds */

    /* Waits until `conn` is readable, `cancel_fd` is readable, or `until_ns` is reached, and
     * returns which happened. Pass -1 for no connection, and 0 for no `cancel_fd`. */
    enum io_event (*await)(void *ctx, int conn, int cancel_fd, uint64_t until_ns);

    /* Reference counting: called with 1 when a client starts to use this io, and with -1 when that
     * client is destroyed. May be NULL. */
    void (*count)(void *ctx, int change);
};

/* Returns the I/O functions for production use, which work on Unix sockets and the kernel's clock
 * and ignore their `ctx` argument. */
const struct io *io_system(void);

/* Makes a socket that the caller has opened a connection of io_system(), which a forked child
 * closes. */
void io_system_adopt(int conn);

/* Waits until one of `files` is ready, and returns false if the deadline passes first. An error or
 * a hang-up counts as ready, so that the next read or write reports it. */
bool io_system_poll(struct pollfd *files, unsigned count, uint64_t deadline_ns);

#endif
