/* The connections of a port for clients, whatever its protocol: the listening socket, the limit on
 * connections, TLS, and the time limits on slow clients. The owner parses bytes and makes replies.
 *
 * The port closes a connection that leaves a message incomplete, takes none of its replies, or does
 * not authenticate, each after the time that the owner has set. When there is no room for a new
 * connection, the oldest unauthenticated one is closed; if there is none, the new one is refused.
 * A unix socket whose file is removed is bound again, and open connections stay. */
#ifndef NODE_API_PORT_H_
#define NODE_API_PORT_H_

#include "node/api/api_socket.h"
#include "node/os/conn.h"

struct port;
struct server_tls;
struct server_tls_session;

/* What the port waits for from a client, for a limited time. */
enum port_wait {
    PORT_WAIT_LOGIN,   /* the TLS handshake and the password */
    PORT_WAIT_MESSAGE, /* the rest of a message */
    PORT_WAIT_READ,    /* that it takes some of its replies */
    PORT_WAIT_NONE,    /* as a cause of on_drop: it was no time limit */
};

/* The first member of the owner's struct for a connection. The owner may read all of it, and may
 * use `conn` for all but closing. With TLS it writes through port_write() only. */
struct port_client {
    struct port *port;
    struct conn *conn;
    struct server_tls_session *tls; /* NULL: plaintext */
    struct list link;               /* in port_clients() */
    struct list handshake_link;     /* while its handshake is put off to a later turn */
    struct list wait_links[PORT_WAIT_NONE];
    uint64_t wait_since_ns[PORT_WAIT_NONE];
    uint64_t received_len; /* as on the wire */
    bool input_ended;      /* further input is discarded; the owner may set it too */
    bool broken;           /* nothing can be written any more */
};

struct port_callbacks {
    /* A new connection, zeroed but for its first member. False: close it. */
    bool (*on_open)(void *ctx, struct port_client *client);

    /* As on_bytes of conn.h, but decrypted. With TLS the owner must take all of them. */
    size_t (*on_bytes)(struct port_client *client, struct slice bytes);

    /* The kernel has taken everything up to this position of conn.h. */
    void (*on_written)(struct port_client *client, uint64_t position);

    /* The client has finished sending, or is `broken`; the owner closes when it is done. If this is
     * NULL, the port closes at once. */
    void (*on_input_end)(struct port_client *client);

    /* The connection is about to be closed for the client's fault. `why` is static. */
    void (*on_drop)(struct port_client *client, enum port_wait cause, const char *why);

    /* Optional. Called once, within whichever call closes the connection. */
    void (*on_closing)(struct port_client *client);

    /* Called later, never within a call of the owner. The port then frees the connection. */
    void (*on_closed)(struct port_client *client);

    /* Optional. A connection was refused because the port is full. */
    void (*on_refused)(void *ctx);

    /* The port listens: at first, and whenever its unix socket was bound again. */
    void (*on_listening)(void *ctx);
};

/* Pointers are borrowed for the life of the port. */
struct port_config {
    struct loop *loop;
    struct log *log; /* may be NULL without TLS */
    const struct port_callbacks *callbacks;
    void *ctx;
    size_t client_size; /* of the owner's struct */

    struct api_socket *socket; /* a bound unix socket; NULL: TCP */
    int tcp_fd;                /* from listener_open(); the port closes either descriptor */

    struct server_tls *tls; /* NULL: plaintext */
    const char *certificate_renewed_event;
    const char *certificate_retained_event;
    uint8_t plaintext_lead;       /* a client that begins with this byte has forgotten TLS, */
    struct slice plaintext_reply; /* and is told this */

    uint32_t connections_max;
    struct slice full_reply; /* for a connection beyond the limit; not sent with TLS */
    bool needs_password;
    uint32_t unauthenticated_max;
    size_t input_len_max; /* of conn_pool_init() */
    uint64_t wait_ns[PORT_WAIT_NONE];
};

struct port_stats {
    uint64_t connections; /* open now */
    uint64_t accepted;
    uint64_t refused; /* because the port was full */
};

struct port *port_open(const struct port_config *config);

/* Call it at the end of every loop turn, after writing. */
void port_turn(struct port *port);

const struct port_stats *port_stats(const struct port *port);
const struct conn_pool *port_pool(const struct port *port);

/* The connections that are not closing, by their `link`. */
struct list *port_clients(struct port *port);

/* Closes the socket and all connections, and removes the socket's file. Calls `cb` later, after the
 * last on_closed, when the port is freed. */
void port_close(struct port *port, void (*cb)(void *ctx), void *ctx);

/* Encrypts and writes at once; only what the kernel does not take is copied, and has a position.
 * `last` adds TLS's close_notify. */
void port_write(struct port_client *client, struct slice bytes, bool last);

/* Writes what the owner has queued with conn_send(). */
void port_flush(struct port_client *client);

/* `incomplete`: the owner holds the beginning of a message. `progress`: it has consumed a whole
 * message since the last call, so the time for the next one starts now. */
void port_note_input(struct port_client *client, bool progress, bool incomplete);

/* The client needs no password any more. Has no effect until its TLS handshake is over. */
void port_note_login(struct port_client *client);

/* Both do nothing if the connection is closing already. The first calls on_drop. */
void port_client_drop(struct port_client *client, const char *why);
void port_client_close(struct port_client *client);

#endif
