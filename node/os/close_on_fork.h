/* Closes the node's file descriptors in a forked child.
 *
 * A child that forks without exec inherits every descriptor. As long as it lives, peers would see
 * closed connections stay open, and no other node could use the same port or data directory. So the
 * child at once closes its copies of the descriptors registered here.
 *
 * A child can still get a copy, if it was created without fork() or before the descriptor was
 * registered. Sockets are therefore shut down before they are closed, which disables all copies.
 * The functions may be called on any thread. */
#ifndef NODE_OS_CLOSE_ON_FORK_H_
#define NODE_OS_CLOSE_ON_FORK_H_

#include <uv.h>

/* Register an open descriptor, or that of a libuv handle, to be closed in forked children.
 * Registering it twice is harmless. */
void close_on_fork_add(int fd);
void close_on_fork_add_handle(const uv_handle_t *handle);

/* Unregisters a descriptor. Call this before closing it, because its number may be reused right
 * afterwards. -1 is ignored. */
void close_on_fork_remove(int fd);

/* Unregisters a socket, shuts it down for all processes that have a copy, and calls uv_close(). */
void close_on_fork_close_handle(uv_handle_t *handle, uv_close_cb cb);

#endif
