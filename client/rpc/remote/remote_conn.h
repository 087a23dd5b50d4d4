/* One connection of a client that has a URL: a socket, usually with TLS, and the messages on it.
 *
 * Beside its user's requests, a connection carries two of the library's own: `hello`, to log in and
 * to probe a silent node, and `close_channel`. It takes their replies out of the stream and records
 * them in its fields. The user gets all other messages. It is not thread-safe. */
#ifndef CLIENT_RPC_REMOTE_REMOTE_CONN_H_
#define CLIENT_RPC_REMOTE_REMOTE_CONN_H_

#include "client/net/client_tls.h"
#include "client/protocol/protocol.h"

/* The ids from this one up belong to the library's own requests. */
#define REMOTE_CONN_ID_FIRST (UINT32_MAX - 2)

#define REMOTE_CONN_ID_LEN     32u /* the digits of a cluster's id; a node's has fewer */
#define REMOTE_CONN_DETAIL_LEN 160u

/* The state of one of the library's own requests. */
struct remote_request {
    uint64_t sent_ns; /* when it was sent; 0 if no reply is awaited */
    bool answered;    /* set by a reply, and cleared by the caller who has acted on it */
    enum status status;
    char detail[REMOTE_CONN_DETAIL_LEN];
    uint64_t clock_ms;
    uint64_t round_trip_ns;
};

struct remote_conn {
    int fd;
    uint64_t process;               /* process_stamp() of the process that opened the socket */
    struct client_tls_session *tls; /* NULL on a unix socket */

    /* Why the connection has ended, a static string; NULL while it works. */
    const char *why_broken;

    bool is_given_up;  /* the client has ended it, since the node was silent or had no leader */
    bool untrusted;    /* it has ended because the node's certificate was refused */
    uint64_t heard_ns; /* when bytes last arrived */

    struct remote_request hello;
    char cluster_id[REMOTE_CONN_ID_LEN + 1]; /* with the next two, from the last `hello` */
    char node_id[REMOTE_CONN_ID_LEN + 1];
    bool has_leader;

    struct remote_request close;
    uint64_t closed_channel; /* the channel that `close` is about */

    struct buf plain; /* received bytes, decrypted */
    size_t ready_len; /* the leading bytes of `plain` that are whole messages for the user */
    struct buf cipher;
    struct mp_scanner scanner;
    struct proto_decoder *decoder;
};

/* Takes over the connected socket `fd`, and `tls`, which may be NULL. Begins the handshake. */
struct remote_conn *remote_conn_create(int fd, struct client_tls_session *tls);
void remote_conn_destroy(struct remote_conn *conn);

/* Like io.send() (io.h). It also fails, and breaks the connection, if a node on the network takes
 * no bytes for some seconds. */
enum status remote_conn_send(struct remote_conn *conn, struct slice bytes, uint64_t deadline_ns,
                             int cancel_fd);

/* Sends `hello`, with `token` unless that is absent. A failure breaks the connection. */
void remote_conn_send_hello(struct remote_conn *conn, struct slice token);

/* Appends a `close_channel` request to `out`, which the caller must send. */
void remote_conn_encode_close(struct remote_conn *conn, struct client_channel channel,
                              uint32_t timeout_ms, struct buf *out);

/* Returns the shortest round trip that TCP has seen, or 0 if the kernel does not tell. */
uint64_t remote_conn_path_ns(const struct remote_conn *conn);

/* Reads once from the socket, without blocking. Returns false if it had nothing. */
bool remote_conn_read(struct remote_conn *conn);

/* Moves as much of the user's messages to `in` as fits, and returns false if that is nothing. */
bool remote_conn_deliver(struct remote_conn *conn, struct buf *in);

/* Drops the user's messages that have arrived. */
void remote_conn_discard(struct remote_conn *conn);

#endif
