/* Reads the fixed binary fields of a frame, front to back. A read beyond the end returns zero and
 * sets `failed`, as does every later one. So a decoder is a list of fields and one test at its end.
 */
#ifndef FSM_BASE_BYTE_CURSOR_H_
#define FSM_BASE_BYTE_CURSOR_H_

#include "fsm/base/check.h"
#include "fsm/base/slice.h"

struct byte_cursor {
    struct slice rest; /* the bytes that have not been read yet */
    /* True once a read has run past the end. A decoder also sets it for an invalid value. */
    bool failed;
};

/* Returns the next `len` bytes, or an empty slice after a failure. */
static inline struct slice cursor_bytes(struct byte_cursor *cursor, size_t len)
{
    if (cursor->failed || cursor->rest.len < len) {
        cursor->failed = true;
        return slice_from("", 0);
    }
    struct slice bytes = slice_from(cursor->rest.base, len);
    if (len > 0) {
        cursor->rest = slice_from(cursor->rest.base + len, cursor->rest.len - len);
    }
    return bytes;
}

/* Returns the next `len` bytes, at most 8, as a little-endian number. */
static inline uint64_t cursor_number(struct byte_cursor *cursor, size_t len)
{
    CHECK(len <= sizeof(uint64_t));
    struct slice bytes = cursor_bytes(cursor, len);
    uint64_t value = 0;
    for (size_t i = 0; i < bytes.len; i++) {
        value |= (uint64_t)bytes.base[i] << (8 * i);
    }
    return value;
}

#endif
