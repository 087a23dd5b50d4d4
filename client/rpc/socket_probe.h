/* Tells a stuck connection to a unix socket, as behind a relay that hangs, from a slow node. */
#ifndef CLIENT_RPC_SOCKET_PROBE_H_
#define CLIENT_RPC_SOCKET_PROBE_H_

#include "client/rpc/client.h"

/* Sends `hello` on `conn`, and leaves the reply for the caller to drop. Returns true if `conn`
 * stays silent while the node answers a new connection, or if it accepts no request. Returns false
 * once `conn` is readable, or at about `until_ns`. */
bool socket_probe_is_stuck(struct tenure_client *client, int conn, uint64_t until_ns);

#endif
