/* Checks MessagePack bytes before msgpack-c parses them.
 *
 * msgpack-c allocates by the counts in the headers, before it has seen the elements, so a frame of
 * five bytes can ask for 137 GB. This scan walks one object without allocating, limits its depth
 * and item count, and reports whether it is complete. It rejects extension types, which no format
 * of Tenure uses. (MessagePack specification, "Formats".) */
#ifndef FSM_BASE_MP_SCAN_H_
#define FSM_BASE_MP_SCAN_H_

#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define MP_SCAN_DEPTH_MAX 16u

struct mp_scan_limits {
    uint32_t depth; /* deepest nesting of containers, at most MP_SCAN_DEPTH_MAX */
    uint32_t items; /* most objects in total; each container and each element counts one */
    size_t len;     /* most bytes of the whole object */
};

enum mp_scan_verdict {
    MP_SCAN_WHOLE,   /* the object is complete; *out_len has its length */
    MP_SCAN_MORE,    /* valid so far, but more bytes are needed */
    MP_SCAN_REFUSED, /* malformed, or beyond a limit */
};

/* The state of a scan of one object that may arrive in pieces. Each call resumes where the last one
 * stopped, so every byte is scanned once, however small the pieces. */
struct mp_scanner {
    struct mp_scan_limits limits;
    /* For each array or map that has begun but not ended: the elements still to be scanned. */
    uint64_t left[MP_SCAN_DEPTH_MAX + 1];
    uint32_t top;
    uint64_t items;
    size_t at;
};

void mp_scanner_init(struct mp_scanner *scanner, const struct mp_scan_limits *limits);

/* Continues the scan. `bytes` holds all of the object received so far, from its first byte, and
 * must not be shorter than in the last call. After WHOLE or REFUSED, call mp_scanner_init again.
 * No CHECK: the scan never reads beyond `bytes`, whatever its state. */
enum mp_scan_verdict mp_scanner_look(struct mp_scanner *scanner, struct slice bytes,
                                     size_t *out_len);

#endif
