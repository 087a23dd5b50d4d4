/* Conflicts follow Linux: [::] occupies a port on all addresses, and 0.0.0.0 on all IPv4
 * addresses. */
#include "node/config/config_ports.h"

#include <stdio.h>
#include <string.h>

#include "node/os/address.h"

/* Parses IP:PORT. Returns false if `text` is empty, is a path, or has port 0. An IPv4-mapped IPv6
 * address becomes the IPv4 address. */
static bool parse_fixed_port(const char *text, struct address *out_address)
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    struct address address;
    if (address_parse(slice_text(text), &address) != STATUS_OK || address.port == 0) {
        return false;
    }
    *out_address = address;
    if (address.v6 && memcmp(address.ip, mapped, sizeof mapped) == 0) {
        *out_address = (struct address){.port = address.port};
        memcpy(out_address->ip, address.ip + sizeof mapped, sizeof address.ip - sizeof mapped);
    }
    return true;
}

static bool covers(const struct address *wide, const struct address *other)
{
    return address_equal(wide, other) ||
           (wide->port == other->port && address_is_any(wide) && (wide->v6 || !other->v6));
}

enum status config_ports_validate(const struct config *config, struct config_error *out_error)
{
    const char *const names[] = {"listen", "http", "redis", "api"};
    const char *const texts[] = {config->listen, config->http, config->redis, config->api};
    for (size_t i = 1; i < sizeof texts / sizeof texts[0]; i++) {
        for (size_t k = 0; k < i; k++) {
            struct address later;
            struct address earlier;
            if (parse_fixed_port(texts[i], &later) && parse_fixed_port(texts[k], &earlier) &&
                (covers(&later, &earlier) || covers(&earlier, &later))) {
                (void)snprintf(out_error->text, sizeof out_error->text,
                               "%s: %s: needs a port of its own: %s is %s", names[i], texts[i],
                               names[k], texts[k]);
                return STATUS_INVALID;
            }
        }
    }
    return STATUS_OK;
}
