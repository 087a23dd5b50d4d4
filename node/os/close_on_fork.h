/* Descriptors that a child of this process must not keep.
 *
 * Who only forks, and executes no other program, takes copies of all: others would see connections
 * go on that have ended, and could neither listen where the node did nor have its directory, for
 * as long as that child lives. So it closes its copies of those that are noted here, at once.
 *
 * One that a child has nevertheless (it was made past fork(), or while the descriptor was new) says
 * nothing any more when this process closes its own. For libuv's handles, on any thread. */
#ifndef NODE_OS_CLOSE_ON_FORK_H_
#define NODE_OS_CLOSE_ON_FORK_H_

#include <uv.h>

/* One that is open already; may be repeated. */
void close_on_fork_add(int fd);
void close_on_fork_add_handle(const uv_handle_t *handle);

/* Before it is closed, since the number may be anybody's then. -1 is harmless. */
void close_on_fork_remove(int fd);

/* As uv_close(), of a socket. */
void close_on_fork_close_handle(uv_handle_t *handle, uv_close_cb cb);

#endif
