/* Who is at the other end of a connection to the local API.
 *
 * In a user namespace the kernel reports every user that has no mapping there as the overflow uid,
 * 65534 by default. A node that runs under that very number must not take them for its own user. */
#ifndef NODE_API_API_PEER_H_
#define NODE_API_API_PEER_H_

#include "node/api/api.h"

#define API_PEER_UID_UNKNOWN UINT32_MAX /* no user has it */

/* The uid under which this process sees unmapped users; API_PEER_UID_UNKNOWN if its namespace maps
 * all of them. Reads /proc, and assumes a user namespace if that is missing. */
uint32_t api_peer_overflow_uid(void);

/* The credentials of the caller on `fd`, which was accepted at the socket file `path`. A caller
 * with the overflow uid gets API_PEER_UID_UNKNOWN unless it is known to be the user of this
 * process. False: the kernel does not tell. */
NODISCARD bool api_peer_read(int fd, const char *path, uint32_t overflow_uid,
                             struct api_peer *out_peer);

#endif
