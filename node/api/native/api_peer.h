/* Identifies the process at the other end of a connection to the local API.
 *
 * In a user namespace the kernel reports every user that has no mapping there as the overflow uid,
 * 65534 by default. A node that runs under that very number must not mistake them for its own
 * user. */
#ifndef NODE_API_NATIVE_API_PEER_H_
#define NODE_API_NATIVE_API_PEER_H_

#include "node/api/native/api.h"

/* The uid given to a client whose user cannot be determined. No real user has it. */
#define API_PEER_UID_UNKNOWN UINT32_MAX

/* Returns the overflow uid, which the kernel reports for users that are not mapped into this
 * process's user namespace, or API_PEER_UID_UNKNOWN if all users are mapped. Reads /proc; without
 * /proc, assumes that the process is in a user namespace. */
uint32_t api_peer_overflow_uid(void);

/* Reads the credentials of the client on `fd`, a connection accepted at the socket file `path`. A
 * client reported as `overflow_uid` gets API_PEER_UID_UNKNOWN, unless it is known to run as the
 * same user as this process. Returns false if the kernel gives no credentials. */
[[nodiscard]] bool api_peer_read(int fd, const char *path, uint32_t overflow_uid,
                                 struct api_peer *out_peer);

#endif
