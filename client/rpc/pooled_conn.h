/* A client's pool of connections.
 *
 * Each call takes a struct pooled_conn: a connection, possibly not yet open, with the buffers to
 * encode, receive and decode. It records the process that opened the connection. A forked child
 * closes its copy and opens its own, since two processes on one socket would read each other's
 * replies.
 *
 * An idle connection keeps little memory, except for one that serves calls with many keys. A keeper
 * makes such calls repeatedly, and faulting in fresh pages each time would cost more than the
 * encoding and decoding. */
#ifndef CLIENT_RPC_POOLED_CONN_H_
#define CLIENT_RPC_POOLED_CONN_H_

#include "client/protocol/protocol.h"
#include "client/rpc/base/retry.h"
#include "client/rpc/client.h"
#include "client/rpc/remote/remote.h"

#define POOLED_CONN_BULK_KEYS_MIN 1024u

/* A connection whose buffers grew beyond this many bytes frees them when it returns to the pool,
 * unless it serves calls with many keys. */
#define POOLED_CONN_LEN_MAX (256u * 1024u)
/* The connection that serves calls with many keys keeps buffers of up to this many bytes while
 * idle. That fits the reply to KEYS_MAX renewals, which takes about four times as much again when
 * decoded. */
#define POOLED_CONN_BULK_LEN_MAX (2048u * 1024u)

struct pooled_conn {
    /* Identifies the process that opened the socket (process_stamp()), to detect a fork. */
    uint64_t process;
    int conn; /* the socket, or -1 if not connected */
    /* True if the call that took this connection has many keys: POOLED_CONN_BULK_KEYS_MIN or
     * more. */
    bool bulk;
    bool is_new; /* true from a connect until a request has named this process to the node */
    /* How far this process's clock is ahead of the host's, if it runs in a Linux time namespace
     * (time_namespace.h). Read again for each new connection. */
    int64_t clock_offset_ns;
    struct buf out;
    struct buf in;
    struct proto_decoder *decoder;
};

/* What a caller wants of pooled_conn_connect(). */
struct pooled_use {
    struct remote_need need;
    bool fresh; /* the connection must be a new one; a client with a URL knows that by itself */
    bool closes_channel; /* the client's old channel must be closed first (remote.h) */
};

/* Makes sure that `pooled` has a usable connection. Returns REUSED if its connection is idle and
 * healthy and need not be fresh. Otherwise opens a new one and returns CONNECTED, or CONNECT_FAILED
 * with the reason in *out_status. A silent connection to a network port then stays open. */
enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *pooled,
                                     const struct pooled_use *use, enum status *out_status);

/* If this process's clock differs from the host's (a Linux time namespace), sets the request's
 * host_deadline_ns to the deadline on the host's clock. */
void pooled_conn_date(const struct pooled_conn *pooled, struct proto_request *request);

/* Calls pooled_conn_date(), then encodes the request and appends it to `pooled->out`. */
void pooled_conn_encode(struct pooled_conn *pooled, struct proto_request *request);

/* Closes the connection, if there is one, and keeps the buffers. */
void pooled_conn_disconnect(const struct io *io, struct pooled_conn *pooled);

/* Takes an idle connection from the pool, or creates one that is not yet connected. `key_count` is
 * the number of keys in the call. Thread-safe. */
struct pooled_conn *pooled_conn_take(struct tenure_client *client, uint32_t key_count);

/* Gives `pooled` back to the pool, or its connection to a call that waits for one. Frees it if it
 * is not connected or the pool is full. Thread-safe. */
void pooled_conn_return(struct tenure_client *client, struct pooled_conn *pooled);

/* Moves the connection that `view` keeps to itself (see client_init_view()), if any, to `to`. If
 * `to` is a real client, the connection joins its pool. If `to` is another view, that view's older
 * connection goes to the pool instead, since it may have broken meanwhile. */
void pooled_conn_move(struct tenure_client *view, struct tenure_client *to);

/* Closes and frees all of the client's idle connections. */
void pooled_conns_clear(struct tenure_client *client);

#endif
