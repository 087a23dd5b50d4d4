/* Writes MessagePack directly into a buffer and reads it directly from bytes (see "Formats" in its
 * specification). Used for entries, results, snapshots and replies.
 *
 * An entry of 700 keys has some 4,000 objects, and every node reads it. With msgpack-c's object
 * tree and callbacks, the codec took two thirds of the cost of applying it. This reader
 * allocates nothing and reads nothing twice. It rejects a count that exceeds the remaining bytes,
 * so a short input cannot make a caller allocate much.
 *
 * The writer uses the shortest form of each value, as msgpack-c does (tests compare them). The
 * reader accepts any form of the right type. A wrong type, a wrong count or truncated input fails
 * the whole object. */
#ifndef FSM_BASE_MP_CODEC_H_
#define FSM_BASE_MP_CODEC_H_

#include "fsm/base/buf.h"

#define MP_FIXARRAY_COUNT_MAX 15u
#define MP_NUMBER_LEN_MAX     9u /* the longest number or header: a lead byte and 64 bits */

/* The first byte of a MessagePack value, which gives its type and width. */
enum mp_lead {
    MP_LEAD_FIXINT_LAST = 0x7f,
    MP_LEAD_FIXARRAY = 0x90, /* 0x90..0x9f: an array of 0..15 elements */
    MP_LEAD_NIL = 0xc0,
    MP_LEAD_FALSE = 0xc2,
    MP_LEAD_TRUE = 0xc3,
    MP_LEAD_BIN8 = 0xc4,
    MP_LEAD_BIN16 = 0xc5,
    MP_LEAD_BIN32 = 0xc6,
    MP_LEAD_U8 = 0xcc, /* uint 8; the next three codes are uint 16, 32 and 64 */
    MP_LEAD_U64 = 0xcf,
    MP_LEAD_I8 = 0xd0, /* int 8; the next three codes are int 16, 32 and 64 */
    MP_LEAD_I64 = 0xd3,
    MP_LEAD_ARRAY16 = 0xdc,
    MP_LEAD_ARRAY32 = 0xdd,
};

/* --- Writing. If the buffer is too small, these set its `overflown` flag, as buf_append does. */

/* Encode a number, an array header or a bin header in its multi-byte form. `at` must have room for
 * MP_NUMBER_LEN_MAX bytes, all of which may be overwritten. Return the end of the encoded value. */
uint8_t *mp_put_u64_long(uint8_t *at, uint64_t value);
uint8_t *mp_put_array_long(uint8_t *at, uint32_t count);
uint8_t *mp_put_bin_long(uint8_t *at, size_t len);

static inline uint8_t *mp_put_u64(uint8_t *at, uint64_t value)
{
    if (value > MP_LEAD_FIXINT_LAST) {
        return mp_put_u64_long(at, value);
    }
    *at = (uint8_t)value;
    return at + 1;
}

/* Writes the header of a bin value of `len` bytes at `at`, and returns the header's end. */
static inline uint8_t *mp_put_bin_header(uint8_t *at, size_t len)
{
    if (len > UINT8_MAX) {
        return mp_put_bin_long(at, len);
    }
    at[0] = MP_LEAD_BIN8;
    at[1] = (uint8_t)len;
    return at + 2;
}

static inline uint8_t *mp_put_byte(uint8_t *at, uint8_t byte)
{
    *at = byte;
    return at + 1;
}

/* Writes the header of an array of at most 15 elements at `at`, and returns the header's end. */
static inline uint8_t *mp_put_array(uint8_t *at, uint32_t count)
{
    CHECK(count <= MP_FIXARRAY_COUNT_MAX);
    return mp_put_byte(at, (uint8_t)(MP_LEAD_FIXARRAY | count));
}

static inline uint8_t *mp_put_bool(uint8_t *at, bool value)
{
    return mp_put_byte(at, value ? MP_LEAD_TRUE : MP_LEAD_FALSE);
}

ALWAYS_INLINE static void mp_write_u64(struct buf *out, uint64_t value)
{
    uint8_t bytes[MP_NUMBER_LEN_MAX];
    if (buf_has_room(out, sizeof bytes)) {
        out->len = (size_t)(mp_put_u64(out->base + out->len, value) - out->base);
    } else {
        buf_append(out, bytes, (size_t)(mp_put_u64(bytes, value) - bytes));
    }
}

static inline void mp_write_nil(struct buf *out)
{
    buf_append_u8(out, MP_LEAD_NIL);
}

static inline void mp_write_bool(struct buf *out, bool value)
{
    buf_append_u8(out, value ? MP_LEAD_TRUE : MP_LEAD_FALSE);
}

static inline void mp_write_optional_u64(struct buf *out, bool has, uint64_t value)
{
    if (has) {
        mp_write_u64(out, value);
    } else {
        mp_write_nil(out);
    }
}

static inline void mp_write_array(struct buf *out, size_t count)
{
    if (count <= MP_FIXARRAY_COUNT_MAX) {
        buf_append_u8(out, (uint8_t)(MP_LEAD_FIXARRAY | count));
    } else {
        uint8_t bytes[MP_NUMBER_LEN_MAX];
        CHECK(count <= UINT32_MAX);
        buf_append(out, bytes, (size_t)(mp_put_array_long(bytes, (uint32_t)count) - bytes));
    }
}

static inline void mp_write_bin(struct buf *out, struct slice bytes)
{
    uint8_t header[MP_NUMBER_LEN_MAX];
    if (buf_has_room(out, sizeof header)) {
        out->len = (size_t)(mp_put_bin_header(out->base + out->len, bytes.len) - out->base);
    } else {
        buf_append(out, header, (size_t)(mp_put_bin_header(header, bytes.len) - header));
    }
    buf_append(out, bytes.base, bytes.len);
}

/* Appends `bytes` as a MessagePack bin value, or nil if the slice is absent (its base is NULL). */
static inline void mp_write_optional_bin(struct buf *out, struct slice bytes)
{
    if (bytes.base == nullptr) {
        mp_write_nil(out);
    } else {
        mp_write_bin(out, bytes);
    }
}

/* --- Reading. A failed read sets `failed` and moves the reader to its end, so all later reads fail
 * too and the caller checks only once, at the end. A failed read returns a harmless value: 0, false
 * or an empty slice. */

struct mp_reader {
    const uint8_t *at;
    const uint8_t *end;
    bool failed;
};

/* The slow paths of mp_read_u64, mp_read_array and mp_read_bin, which handle every encoding. */
uint64_t mp_read_u64_long(struct mp_reader *reader);
uint32_t mp_read_array_long(struct mp_reader *reader);
struct slice mp_read_bin_long(struct mp_reader *reader);

static inline struct mp_reader mp_reader_of(struct slice bytes)
{
    const uint8_t *base = bytes.len == 0 ? (const uint8_t *)"" : bytes.base;
    return (struct mp_reader){.at = base, .end = base + bytes.len};
}

static inline size_t mp_left(const struct mp_reader *reader)
{
    return (size_t)(reader->end - reader->at);
}

/* Returns true if no read has failed and all input has been consumed. */
static inline bool mp_done(const struct mp_reader *reader)
{
    return !reader->failed && reader->at == reader->end;
}

static inline void mp_fail(struct mp_reader *reader)
{
    reader->failed = true;
    reader->at = reader->end;
}

/* If the next byte equals `lead`, consumes it and returns true. */
static inline bool mp_read_lead(struct mp_reader *reader, uint8_t lead)
{
    if (reader->at == reader->end || *reader->at != lead) {
        return false;
    }
    reader->at++;
    return true;
}

/* Reads an array header and returns the element count. Fails if the count exceeds the bytes
 * left. */
static inline uint32_t mp_read_array(struct mp_reader *reader)
{
    if (mp_left(reader) > MP_FIXARRAY_COUNT_MAX && (*reader->at & 0xf0) == MP_LEAD_FIXARRAY) {
        return *reader->at++ & 0x0fu;
    }
    return mp_read_array_long(reader);
}

/* Reads an array header, and fails the reader unless the array has `count` elements. */
static inline void mp_read_array_of(struct mp_reader *reader, uint32_t count)
{
    if (mp_read_array(reader) != count) {
        mp_fail(reader);
    }
}

static inline uint64_t mp_read_u64(struct mp_reader *reader)
{
    if (reader->at < reader->end && *reader->at <= MP_LEAD_FIXINT_LAST) {
        return *reader->at++;
    }
    return mp_read_u64_long(reader);
}

/* Reads an integer in min..max. For any other value, fails the reader and returns `min`, so that
 * the result is always safe to cast to an enum with that range. */
static inline uint64_t mp_read_u64_within(struct mp_reader *reader, uint64_t min, uint64_t max)
{
    uint64_t value = mp_read_u64(reader);
    if (value < min || value > max) {
        mp_fail(reader);
        return min;
    }
    return value;
}

static inline bool mp_read_bool(struct mp_reader *reader)
{
    if (mp_read_lead(reader, MP_LEAD_TRUE)) {
        return true;
    }
    if (!mp_read_lead(reader, MP_LEAD_FALSE)) {
        mp_fail(reader);
    }
    return false;
}

/* Reads a bin value, as a slice of the input. Its base is never NULL, even if the value is
 * empty. */
static inline struct slice mp_read_bin(struct mp_reader *reader)
{
    const uint8_t *at = reader->at;
    if (mp_left(reader) >= 2 && at[0] == MP_LEAD_BIN8 && mp_left(reader) - 2 >= at[1]) {
        reader->at = at + 2 + at[1];
        return slice_from(at + 2, at[1]);
    }
    return mp_read_bin_long(reader);
}

static inline struct slice mp_read_optional_bin(struct mp_reader *reader)
{
    return mp_read_lead(reader, MP_LEAD_NIL) ? slice_from(nullptr, 0) : mp_read_bin(reader);
}

static inline uint64_t mp_read_optional_u64(struct mp_reader *reader, bool *out_has)
{
    *out_has = !mp_read_lead(reader, MP_LEAD_NIL);
    return *out_has ? mp_read_u64(reader) : 0;
}

#endif
