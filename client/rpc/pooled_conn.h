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
#include "client/rpc/client.h"
#include "client/rpc/retry.h"

#define POOLED_CONN_BULK_KEYS_MIN 1024u

/* A connection whose buffers grew beyond this many bytes frees them when it returns to the pool.
 * The second limit is for the connection that serves calls with many keys. It fits the reply to
 * KEYS_MAX renewals, which takes about four times as much again when decoded. */
#define POOLED_CONN_LEN_MAX      (256u * 1024u)
#define POOLED_CONN_BULK_LEN_MAX (2048u * 1024u)

struct pooled_conn {
    uint64_t process; /* process_stamp() of the process that opened `conn` */
    int conn;         /* the socket, or -1 if not connected */
    bool bulk;        /* true if its call has POOLED_CONN_BULK_KEYS_MIN keys or more */
    /* This process's clock offset (time_namespace.h), read again for each new connection. */
    int64_t clock_offset_ns;
    struct buf out;
    struct buf in;
    struct proto_decoder *decoder;
};

/* Makes sure that `pooled` has a usable connection. Returns REUSED if its connection is idle and
 * healthy and `fresh` is false. Otherwise opens a new one and returns CONNECTED, or CONNECT_FAILED
 * with the reason in *out_status. */
enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *pooled,
                                     bool fresh, enum status *out_status);

/* Encodes the request and appends it to `pooled->out`. If this process's clock has a time namespace
 * offset, it first sets the request's host_deadline_ns. */
void pooled_conn_encode(struct pooled_conn *pooled, struct proto_request *request);

/* Closes the connection, if there is one, and keeps the buffers. */
void pooled_conn_disconnect(const struct io *io, struct pooled_conn *pooled);

/* Takes an idle connection from the pool, or creates one that is not yet connected. `key_count` is
 * the number of keys in the call. Thread-safe. */
struct pooled_conn *pooled_conn_take(struct tenure_client *client, uint32_t key_count);

/* Gives `pooled` back to the pool. Frees it if it is not connected or the pool is full.
 * Thread-safe. */
void pooled_conn_return(struct tenure_client *client, struct pooled_conn *pooled);

/* Moves a view's dedicated connection, if it has one, to another view or to the client's pool. The
 * other view's older connection goes to the pool, since it may have broken meanwhile. */
void pooled_conn_move(struct tenure_client *view, struct tenure_client *to);

/* Closes and frees all of the client's idle connections. */
void pooled_conns_clear(struct tenure_client *client);

#endif
