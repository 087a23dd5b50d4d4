/* Calls of the process that a node runs in: they reach its API without a socket.
 *
 * To a client this is an io (client/rpc/io.h) like that of the system. What it sends is copied to
 * where the loop looks, and the loop is woken; the reply is copied to the caller, who is woken.
 * Nothing else passes the kernel. The node checks, counts and answers such calls like all others.
 *
 * A child that was forked has no node: its calls go to the socket, as do those of a process that
 * has too many connections. */
#ifndef NODE_API_INPROC_H_
#define NODE_API_INPROC_H_

#include "client/rpc/io.h"
#include "node/api/api.h"
#include "node/os/loop.h"

#define INPROC_CONNS_MAX 1024u

struct inproc;

/* On the thread of the loop, as are the next two. */
struct inproc *inproc_create(struct loop *loop, struct api *api);

/* The node answers nobody any more: its API is closed (NODE_ENDED), or it has failed and its loop
 * stands still (NODE_FAILED). Who waits learns it; whoever comes later is told `why`, since no
 * other node ever takes this one's place here. */
void inproc_end(struct inproc *direct, enum status why);

/* Let go of the loop, which then has to run until its handles are closed. Not after a failure. */
void inproc_detach(struct inproc *direct);

/* The node needs it no longer; it is freed with the last of its clients. */
void inproc_destroy(struct inproc *direct);

/* For client_create_with(). */
const struct io *inproc_io(const struct inproc *direct);

#endif
