/* Listening on an address that the host does not have yet.
 *
 * At boot an interface may get its address after the node has started, and a new IPv6 address is
 * unusable for a second or two. A socket with IP_FREEBIND binds at once, and receives as soon as
 * the address is there. */
#ifndef NODE_OS_NONLOCAL_BIND_H_
#define NODE_OS_NONLOCAL_BIND_H_

#include <uv.h>

#include "node/os/address.h"

/* Lets the socket bind to an address that the host does not have yet. Call it before bind(). If the
 * kernel refuses the option, bind() fails as it would without it. */
void nonlocal_bind_allow(int fd);

/* Call this after binding a libuv handle failed with `code`; libuv creates the socket only in that
 * first attempt. If the host lacks the address, applies nonlocal_bind_allow and returns true: the
 * caller should bind again. */
bool nonlocal_bind_allow_retry(const uv_handle_t *handle, int code);

/* Returns true if no interface of this host has the IP address now. */
bool nonlocal_bind_is_needed(const struct address *address);

#endif
