/* What SCAN needs in addition to the pages of `list`: glob patterns and numeric cursors. Pure.
 *
 * `list` continues after a key, but a Redis cursor is a number, which cannot hold a key. So the
 * node stores the key under a random number, for the latest RESP_SCANS_MAX scans of all its
 * connections. */
#ifndef NODE_API_RESP_SCAN_H_
#define NODE_API_RESP_SCAN_H_

#include "fsm/base/rng.h"
#include "fsm/codec/types.h"

#define RESP_SCANS_MAX 256u

/* Maps SCAN cursors to the keys after which they continue. A zeroed struct is empty. The last two
 * cursors of each scan are kept, so that a client can request its latest page again. */
struct resp_cursors {
    uint32_t scan_count;
    struct resp_cursor {
        uint64_t number;
        size_t key_len;
        uint8_t key[KEY_LEN_MAX];
    } slots[2 * RESP_SCANS_MAX];
};

/* Stores and returns a new cursor that continues after `key`. `previous` is the cursor that the
 * client sent, or 0 for a new scan. The result is never 0, and is below 2^53 for clients that keep
 * it in a double. */
uint64_t resp_cursor_save(struct resp_cursors *cursors, struct rng *rng, uint64_t previous,
                          struct slice key);

/* Returns the key after which cursor `number` continues, or a NULL slice if the cursor is unknown.
 * The key is valid until the next resp_cursor_save(). */
struct slice resp_cursor_find(const struct resp_cursors *cursors, uint64_t number);

/* Returns true if `key` matches the Redis glob pattern, which may use `*`, `?`, `[a-c]`, `[^a]` and
 * `\`. Compares bytes, in at most pattern.len * key.len steps. */
bool resp_pattern_matches(struct slice pattern, struct slice key);

/* Returns the pattern's literal prefix, with which every matching key starts. */
struct slice resp_pattern_prefix(struct slice pattern);

#endif
