/* The connections of the Redis port. Each connects a socket (port.h) to a session (session.h) and
 * submits the session's requests to the dispatcher, within the limits that resp.h states. */
#ifndef NODE_API_RESP_CLIENT_H_
#define NODE_API_RESP_CLIENT_H_

#include "node/api/access.h"
#include "node/api/port/port.h"
#include "node/api/resp/lua_pool.h"
#include "node/api/resp/resp.h"

struct resp_clients {
    /* The settings of the Redis port. The caller sets this field and the next five before
     * resp_clients_open(); the pointers are borrowed. */
    const struct resp_config *config;
    struct resp_shared *shared;
    struct server_tls *tls; /* the certificate and key; NULL if TLS is off */
    const char *address;    /* the listening address, for log messages */
    bool exposed;           /* the port accepts plaintext on a non-loopback address */

    const struct resp_master *announced; /* from --redis-announce; NULL without that option */

    struct port *port;
    struct lua_pool *lua;
    struct access_listener listener; /* logs out the clients whose token is revoked */
    void (*on_closed)(void *ctx);
    void *closed_ctx;

    /* Clients to write replies to, resume or close at the end of this turn of the event loop. */
    struct list dirty;

    struct list turns; /* the head of each contended key's queue (turns.h) */

    struct redis_counts counts; /* what the node knew just before its last search for hang-ups */
    bool has_new_input;         /* since that search */
    uint64_t reply_index;       /* of the last reply, which may be ahead of this node's table */

    size_t input_cap; /* bytes that all sessions keep for their input and transactions */
};

/* Starts to accept connections on the unix socket `socket` or, if that is NULL, on `tcp_fd`. */
void resp_clients_open(struct resp_clients *clients, struct api_socket *socket, int tcp_fd);

void resp_clients_find_hang_ups(struct resp_clients *clients);
void resp_clients_flush(struct resp_clients *clients);

/* Tells the Sentinel clients that listen for it to use this node (sentinel.h). */
void resp_clients_announce(struct resp_clients *clients);

/* Ends each connection once its current command is answered. The port stays open. */
void resp_clients_dismiss(struct resp_clients *clients);

/* Writes the replies that are ready and closes the port. Calls `cb` later, when all connections
 * have been freed. */
void resp_clients_close(struct resp_clients *clients, void (*cb)(void *ctx), void *ctx);

#endif
