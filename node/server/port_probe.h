/* Does anybody take connections at an address? For tools that have no loop; it blocks. */
#ifndef NODE_SERVER_PORT_PROBE_H_
#define NODE_SERVER_PORT_PROBE_H_

#include <stdbool.h>

/* ADDRESS as in address.h; false also for what is none, and for silence of `wait_ms`. */
bool port_probe(const char *address, int wait_ms);

#endif
