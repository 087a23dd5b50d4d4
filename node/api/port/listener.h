/* Opens the listening TCP socket of a client port (the network port, HTTP or Redis). */
#ifndef NODE_API_PORT_LISTENER_H_
#define NODE_API_PORT_LISTENER_H_

#include "node/os/address.h"

#define LISTENER_WHY_LEN 256u

/* The backlog of a port (port.h). Its search for hang-ups relies on this bound. */
#define LISTENER_BACKLOG 1024

/* Binds a TCP socket to *address and listens. If the port is 0, stores the port that the kernel
 * picked in *address. On failure returns STATUS_IN_USE or STATUS_IO with the message "cannot listen
 * for PURPOSE on ..." in `out_why`. */
[[nodiscard]] enum status listener_open(struct address *address, int backlog, const char *purpose,
                                        char out_why[LISTENER_WHY_LEN], int *out_fd);

#endif
