/* Checks whether a TCP port accepts connections. It blocks, and is for tools with no event loop. */
#ifndef NODE_SERVER_PORT_PROBE_H_
#define NODE_SERVER_PORT_PROBE_H_

#include <stdbool.h>

/* Returns true if a TCP connection to `address` (IP:PORT, see address.h) succeeds within `wait_ms`.
 * Returns false also if the address is malformed. */
bool port_probe(const char *address, int wait_ms);

#endif
