/* Listening on an address that the host does not have yet.
 *
 * At boot an interface may get its address after the node has started, and a new IPv6 address is
 * unusable for a second or two. A socket with IP_FREEBIND binds at once, and receives as soon as
 * the address is there. */
#ifndef NODE_OS_NONLOCAL_BIND_H_
#define NODE_OS_NONLOCAL_BIND_H_

#include <stdbool.h>
#include <uv.h>

#include "node/os/address.h"

/* Call it before bind(). If the kernel refuses, bind() fails as it would without. */
void nonlocal_bind_allow(int fd);

/* libuv creates a handle's socket in the first attempt to bind. Returns true if that attempt failed
 * with `code` because the address is missing, and a second attempt is now allowed. */
bool nonlocal_bind_allow_retry(const uv_handle_t *handle, int code);

/* Returns true if no interface of this host has the IP address now. */
bool nonlocal_bind_is_needed(const struct address *address);

#endif
