/* HOST:PORT as users write it, where HOST is an IP address or a host name. This module does no I/O.
 *
 * Host names appear only in this node's configuration and join tokens. The node resolves them
 * (node/os/resolver.h), and sends only IP addresses to its peers. */
#ifndef NODE_OS_ENDPOINT_H_
#define NODE_OS_ENDPOINT_H_

#include "node/os/address.h"

#define ENDPOINT_NAME_LEN_MAX 253u /* longest host name as a string (RFC 1035) */
#define ENDPOINT_TEXT_LEN_MAX (ENDPOINT_NAME_LEN_MAX + 6u) /* a name, a colon and a port */

#define ENDPOINT_RULE "must be NAME:PORT, IPv4:PORT or [IPv6]:PORT"

struct endpoint {
    char name[ENDPOINT_NAME_LEN_MAX + 1]; /* the host name; empty if an IP address was given */
    struct address address;               /* if `name` is set, only the port is valid */
};

/* Parses HOST:PORT. Returns STATUS_INVALID unless `text` follows ENDPOINT_RULE. Port 0 is accepted;
 * a caller that cannot use it must reject it. */
[[nodiscard]] enum status endpoint_parse(struct slice text, struct endpoint *out_endpoint);

/* Returns true if `text` is a valid host name, without a port. */
bool endpoint_is_name(struct slice text);

/* Chooses the address that this node advertises to its peers, from the addresses `found` for its
 * host name, given that it listens on `listen`. Prefers `present`, the address advertised so far
 * (NULL if none). Returns false if peers could not reach the node at any of them. */
bool endpoint_choose(const struct address *found, unsigned count, const struct address *listen,
                     const struct address *present, struct address *out_address);

#endif
