/* What SCAN needs beside pages of `list`: Redis's patterns, and cursors that are numbers. Pure.
 *
 * A page goes on behind a key, which no number can hold. So the node remembers the key under a
 * random number, for the latest RESP_SCANS_MAX scans of all its connections. */
#ifndef NODE_API_RESP_SCAN_H_
#define NODE_API_RESP_SCAN_H_

#include "fsm/base/rng.h"
#include "fsm/types.h"

#define RESP_SCANS_MAX 256u

/* Zeroed, it knows no cursor. Each scan has two slots, so that its last page can be asked again. */
struct resp_cursors {
    uint32_t scan_count;
    struct resp_cursor {
        uint64_t number;
        size_t key_len;
        uint8_t key[KEY_LEN_MAX];
    } slots[2 * RESP_SCANS_MAX];
};

/* The cursor that follows `previous` (0: a new scan) and stands behind `key`. Never 0, and below
 * 2^53 for clients that keep it in a double. */
uint64_t resp_cursor_save(struct resp_cursors *cursors, struct rng *rng, uint64_t previous,
                          struct slice key);

/* The key of a cursor, borrowed until the next one is saved; absent where it is not known. */
struct slice resp_cursor_find(const struct resp_cursors *cursors, uint64_t number);

/* `*`, `?`, `[a-c]`, `[^a]` and `\`, on bytes. At most pattern.len * key.len steps. */
bool resp_pattern_matches(struct slice pattern, struct slice key);

/* What every key that matches begins with. */
struct slice resp_pattern_prefix(struct slice pattern);

#endif
