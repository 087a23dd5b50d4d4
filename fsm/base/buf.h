/* A growable byte buffer with a maximum length.
 *
 * The buffer owns its memory. An append that would exceed `len_max` sets `overflown`, and it and
 * all later appends do nothing; so the writer checks buf_overflown() once at the end. Running out
 * of memory is fatal (CHECK): the state machine has no alternative, and elsewhere the maximum
 * prevents it. */
#ifndef FSM_BASE_BUF_H_
#define FSM_BASE_BUF_H_

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/slice.h"

struct buf {
    uint8_t *base;
    size_t len;     /* bytes written */
    size_t cap;     /* bytes allocated */
    size_t len_max; /* `len` never exceeds this */
    bool overflown;
};

/* Initializes an empty buffer, without allocating. */
void buf_init(struct buf *buf, size_t len_max);
void buf_deinit(struct buf *buf);

/* Empties the buffer and clears `overflown`, the flag that an append exceeded the maximum length.
 * Keeps the memory for reuse. */
void buf_clear(struct buf *buf);

/* Returns true if `len` more bytes can be appended without reallocating or overflowing. */
static inline bool buf_has_room(const struct buf *buf, size_t len)
{
    return len <= buf->cap - buf->len && len <= buf->len_max - buf->len && !buf->overflown;
}

/* The slow path of buf_append: grows the buffer and appends, or sets the `overflown` flag if that
 * would exceed the maximum length. */
void buf_append_slow(struct buf *buf, const void *bytes, size_t len);

/* Appends `len` bytes. Inline, because encoders call it for every few bytes. */
ALWAYS_INLINE static void buf_append(struct buf *buf, const void *bytes, size_t len)
{
    if (!buf_has_room(buf, len)) {
        buf_append_slow(buf, bytes, len);
    } else if (len > 0) {
        memcpy(buf->base + buf->len, bytes, len);
        buf->len += len;
    }
}

static inline void buf_append_u8(struct buf *buf, uint8_t value)
{
    buf_append(buf, &value, 1);
}

void buf_append_zeros(struct buf *buf, size_t len);

/* Append a number in little-endian byte order. */
void buf_append_u16(struct buf *buf, uint16_t value);
void buf_append_u32(struct buf *buf, uint32_t value);
void buf_append_u64(struct buf *buf, uint64_t value);

/* buf_reserve and its slow path return a pointer at which the caller may write `len` more bytes, or
 * NULL, setting `overflown`, if that would exceed the maximum. Then call buf_commit with the number
 * of bytes written. */
uint8_t *buf_reserve_slow(struct buf *buf, size_t len);

static inline uint8_t *buf_reserve(struct buf *buf, size_t len)
{
    return buf_has_room(buf, len) ? buf->base + buf->len : buf_reserve_slow(buf, len);
}

static inline void buf_commit(struct buf *buf, size_t len)
{
    CHECK(len <= buf->cap - buf->len);
    buf->len += len;
}

/* Removes the first `len` bytes, and moves the rest to the front. */
void buf_consume(struct buf *buf, size_t len);

static inline struct slice buf_slice(const struct buf *buf)
{
    return slice_from(buf->base, buf->len);
}

static inline bool buf_overflown(const struct buf *buf)
{
    return buf->overflown;
}

/* A write callback for msgpack_packer that appends to the struct buf `ctx`. Returns 0. */
int buf_write_cb(void *ctx, const char *bytes, size_t len);

#endif
