/* A client's pool of connections.
 *
 * A call takes a *seat*: a connection (or none yet) with the memory to encode, receive and decode.
 * A seat remembers the process that opened its connection; another process closes its copy and
 * opens its own (hazard C7).
 *
 * An idle seat keeps little memory, but for one, which serves calls of many keys: a keeper makes
 * these again and again, and fresh pages for each cost more than encoding and decoding it. */
#ifndef CLIENT_RPC_POOLED_CONN_H_
#define CLIENT_RPC_POOLED_CONN_H_

#include "client/protocol/protocol.h"
#include "client/rpc/client.h"
#include "client/rpc/retry.h"

#define POOLED_CONN_BULK_KEYS_MIN 1024u

/* A seat whose request or reply grew beyond gives its memory back. The second is room for the reply
 * to KEYS_MAX renewals; decoded, that takes about four times as much again. */
#define POOLED_CONN_LEN_MAX      (256u * 1024u)
#define POOLED_CONN_BULK_LEN_MAX (2048u * 1024u)

struct pooled_conn {
    uint64_t process;        /* that opened the connection */
    int conn;                /* -1: none */
    bool bulk;               /* its call has at least POOLED_CONN_BULK_KEYS_MIN keys */
    int64_t clock_offset_ns; /* see time_namespace.h; read for each new connection */
    struct buf out;
    struct buf in;
    struct proto_decoder *decoder;
};

/* Keeps the connection if it is idle and healthy and no `fresh` one is asked for (REUSED), else
 * opens one (CONNECTED, or CONNECT_FAILED with `out_status`). */
enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *pooled,
                                     bool fresh, enum status *out_status);

/* Appends the request to `out`, and sets its host_deadline_ns where our clock has an offset. */
void pooled_conn_encode(struct pooled_conn *pooled, struct proto_request *request);

/* Harmless where it has no connection. */
void pooled_conn_disconnect(const struct io *io, struct pooled_conn *pooled);

/* An idle seat, or a new one without a connection. From any thread, as the next. */
struct pooled_conn *pooled_conn_take(struct tenure_client *client, uint32_t key_count);

/* Takes the seat; it is kept if it has a connection and there is room. */
void pooled_conn_return(struct tenure_client *client, struct pooled_conn *pooled);

/* Moves a view's dedicated connection, if it has one, to another view or to the client's pool. The
 * other view's older connection goes to the pool, since it may have broken meanwhile. */
void pooled_conn_move(struct tenure_client *view, struct tenure_client *to);

/* Ends all that are idle. */
void pooled_conns_clear(struct tenure_client *client);

#endif
