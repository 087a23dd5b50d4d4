/* Checks that the TCP ports of one node do not conflict with each other. Pure.
 *
 * A trial bind cannot detect a conflict: each port alone is free, and while the node runs all of
 * them are in use. */
#ifndef NODE_CONFIG_CONFIG_PORTS_H_
#define NODE_CONFIG_CONFIG_PORTS_H_

#include "node/config/config.h"

/* Returns STATUS_INVALID if two of the node's listening addresses (the options `listen`, `http` and
 * `redis`) conflict, so that they could not both be bound. */
[[nodiscard]] enum status config_ports_validate(const struct config *config,
                                                struct config_error *out_error);

#endif
