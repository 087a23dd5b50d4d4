/* The in-process transport: clients in the process that embeds a node reach its API without a
 * socket.
 *
 * To a client this is a `struct io` (client/rpc/base/io.h), like the one for sockets. A request is
 * copied to a shared buffer and the node's loop is woken; the reply is copied back and the client's
 * thread is woken. Only these wake-ups go through the kernel. The node checks, counts and answers
 * such calls like all others.
 *
 * A forked child has no node, so its connections use the socket. So do connections beyond
 * INPROC_CONNS_MAX. */
#ifndef NODE_API_NATIVE_INPROC_H_
#define NODE_API_NATIVE_INPROC_H_

#include "client/rpc/base/io.h"
#include "node/api/native/api.h"
#include "node/os/loop.h"

#define INPROC_CONNS_MAX 1024u

struct inproc;

/* Creates the in-process transport for `api`. This function, inproc_end() and inproc_detach() must
 * be called on the loop's thread. */
struct inproc *inproc_create(struct loop *loop, struct api *api);

/* Disconnects all in-process clients permanently. `why` is STATUS_NODE_ENDED if the API is closed,
 * or STATUS_NODE_FAILED if the node has failed and its loop has stopped. Waiting clients are woken,
 * and every later attempt to connect fails with `why`, because no other node ever takes over this
 * transport. */
void inproc_end(struct inproc *direct, enum status why);

/* Closes the transport's libuv handle; the loop must keep running until the close completes. Do not
 * call it after the node has failed. */
void inproc_detach(struct inproc *direct);

/* Drops the node's reference to the transport, which is freed once its last client is destroyed
 * too. */
void inproc_destroy(struct inproc *direct);

/* Returns the I/O functions to pass to client_create_with() for an in-process client. */
const struct io *inproc_io(const struct inproc *direct);

#endif
