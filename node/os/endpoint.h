/* HOST:PORT as people write it: an address, or a name that stands for addresses. Pure.
 *
 * A name goes no further than the configuration and join tokens of this node: it is looked up
 * (node/os/resolver.h), and others are told the address. */
#ifndef NODE_OS_ENDPOINT_H_
#define NODE_OS_ENDPOINT_H_

#include "node/os/address.h"

#define ENDPOINT_NAME_LEN_MAX 253u /* RFC 1035, less the bytes that only its wire format has */
#define ENDPOINT_TEXT_LEN_MAX (ENDPOINT_NAME_LEN_MAX + 6u) /* with colon and port */

#define ENDPOINT_RULE "must be NAME:PORT, IPv4:PORT or [IPv6]:PORT"

struct endpoint {
    char name[ENDPOINT_NAME_LEN_MAX + 1]; /* empty: `address` says it all */
    struct address address;               /* of a name only the port */
};

/* STATUS_INVALID for anything else than ENDPOINT_RULE. Port 0 is accepted: the caller judges. */
NODISCARD enum status endpoint_parse(struct slice text, struct endpoint *out_endpoint);

/* A host name alone, by the same rule. */
bool endpoint_is_name(struct slice text);

/* Which of the addresses that a node's own name stands for others are told, where it listens at
 * `listen`. The present one stays as long as it is among them (NULL: there is none). False: nobody
 * could reach the node at any of them. */
bool endpoint_choose(const struct address *found, unsigned count, const struct address *listen,
                     const struct address *present, struct address *out_address);

#endif
