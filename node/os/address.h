/* An IP address and a port, at which a node listens or is reached. This module does no I/O.
 *
 * The string forms are `127.0.0.1:7420`, `[::1]:7420` and `localhost:7420` (which means 127.0.0.1).
 * Other host names are rejected; endpoint.h handles those. */
#ifndef NODE_OS_ADDRESS_H_
#define NODE_OS_ADDRESS_H_

#include <stdint.h>

#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define ADDRESS_TEXT_LEN 64u /* buffer size for any formatted address, with its NUL */

#define ADDRESS_RULE "must be IPv4:PORT, [IPv6]:PORT or localhost:PORT"

struct address {
    bool v6;
    uint8_t ip[16]; /* network order; IPv4: the first four bytes, the rest zero */
    uint16_t port;
};

/* Parses an address and port. Returns STATUS_INVALID unless `text` follows ADDRESS_RULE. Port 0 is
 * accepted; a caller that cannot use it must reject it. */
[[nodiscard]] enum status address_parse(struct slice text, struct address *out_address);

/* Parses a port number. Returns true if `text` is a decimal number in 0..65535 without leading
 * zeros. */
bool address_parse_port(struct slice text, uint16_t *out_port);

/* Formats the address and port in canonical form (RFC 5952), NUL-terminated. */
void address_format(const struct address *address, char out_text[ADDRESS_TEXT_LEN]);

bool address_equal(const struct address *a, const struct address *b);

/* Returns true for 127.0.0.0/8, its IPv4-mapped IPv6 form, and ::1. */
bool address_is_loopback(const struct address *address);

/* Returns true for the wildcard addresses 0.0.0.0 and ::, which a node can listen on but peers
 * cannot connect to. */
bool address_is_any(const struct address *address);

/* Returns true if sockets at the two addresses would conflict. As in Linux, [::] occupies its port
 * on all addresses, and 0.0.0.0 on all IPv4 addresses. Port 0 conflicts with nothing. */
bool address_overlaps(const struct address *a, const struct address *b);

#endif
