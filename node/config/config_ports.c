/* An option that is empty or a path has no port, and conflicts with nothing. */
#include "node/config/config_ports.h"

#include <stdio.h>

#include "node/os/address.h"

enum status config_ports_validate(const struct config *config, struct config_error *out_error)
{
    const char *const names[] = {"listen", "http", "redis", "api"};
    const char *const texts[] = {config->listen, config->http, config->redis, config->api};
    for (size_t i = 1; i < sizeof texts / sizeof texts[0]; i++) {
        for (size_t k = 0; k < i; k++) {
            struct address later;
            struct address earlier;
            if (address_parse(slice_text(texts[i]), &later) == STATUS_OK &&
                address_parse(slice_text(texts[k]), &earlier) == STATUS_OK &&
                address_overlaps(&later, &earlier)) {
                (void)snprintf(out_error->text, sizeof out_error->text,
                               "%s: %s: needs a port of its own: %s is %s", names[i], texts[i],
                               names[k], texts[k]);
                return STATUS_INVALID;
            }
        }
    }
    return STATUS_OK;
}
