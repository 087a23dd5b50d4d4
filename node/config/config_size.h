/* Sizes in bytes, as people type them for Docker, systemd and Kubernetes. Pure. */
#ifndef NODE_CONFIG_CONFIG_SIZE_H_
#define NODE_CONFIG_CONFIG_SIZE_H_

#include <stdint.h>

#include "fsm/base/slice.h"

struct config_size {
    uint64_t bytes;
    bool has_unit;
};

/* Parses a decimal number and an optional unit, with any white space around either. The units are
 * B, and K, M, G and T with an optional i and an optional B, in any letter case. All count in
 * 1,024s. A size such as 1.1G is rounded up to whole bytes.
 *
 * Returns false for anything else, for a fraction of the unit B, and for more than 64 bits. */
[[nodiscard]] bool config_size_parse(struct slice text, struct config_size *out_size);

#endif
