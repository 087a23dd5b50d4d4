/* The connections of the Redis port: each carries a session between its socket, TLS and the
 * dispatcher, within the bounds that resp.h states. */
#ifndef NODE_API_RESP_CLIENT_H_
#define NODE_API_RESP_CLIENT_H_

#include "node/api/resp/resp.h"
#include "node/net/tls/server_tls.h"
#include "node/os/conn.h"

struct resp_clients;

/* `config`, `shared` and `tls` (NULL: plaintext) are borrowed. */
struct resp_clients *resp_clients_create(const struct resp_config *config,
                                         struct resp_shared *shared, struct server_tls *tls);

/* Accept the connection that waits at this server, or turn it away. */
void resp_clients_accept(struct resp_clients *clients, struct uv_stream_s *server,
                         enum conn_kind kind);

void resp_clients_flush(struct resp_clients *clients);

/* Close them all. `cb` when they are freed, which may be within this call. */
void resp_clients_close(struct resp_clients *clients, void (*cb)(void *ctx), void *ctx);

#endif
