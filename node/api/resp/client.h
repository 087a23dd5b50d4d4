/* The connections of the Redis port: each carries a session between the port (port.h) and the
 * dispatcher, within the bounds that resp.h states. */
#ifndef NODE_API_RESP_CLIENT_H_
#define NODE_API_RESP_CLIENT_H_

#include "node/api/port.h"
#include "node/api/resp/resp.h"

struct resp_clients {
    /* Set by the owner before resp_clients_open(); all borrowed. */
    const struct resp_config *config;
    struct resp_shared *shared;
    struct server_tls *tls; /* NULL: plaintext */
    const char *address;    /* for the log */
    bool exposed;           /* it is plaintext beyond loopback */

    struct port *port;
    struct list dirty; /* clients with something to do at the end of the turn */
    size_t input_cap;  /* of all sessions */
};

/* Starts to accept connections, on the unix socket or, if that is NULL, on the descriptor. */
void resp_clients_open(struct resp_clients *clients, struct api_socket *socket, int tcp_fd);

void resp_clients_flush(struct resp_clients *clients);

/* Writes what is answered and closes the port. `cb` later, when all connections are freed. */
void resp_clients_close(struct resp_clients *clients, void (*cb)(void *ctx), void *ctx);

#endif
