/* The listening TCP socket of a port for clients. */
#ifndef NODE_API_LISTENER_H_
#define NODE_API_LISTENER_H_

#include "node/os/address.h"

#define LISTENER_WHY_LEN 256u

/* Port 0 in *address becomes the one that was picked. IN_USE or IO, with a sentence in which
 * `purpose` says what it was to listen for. */
NODISCARD enum status listener_open(struct address *address, int backlog, const char *purpose,
                                    char out_why[LISTENER_WHY_LEN], int *out_fd);

#endif
