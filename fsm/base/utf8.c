/* One decoder, strict by the table of well-formed sequences (Unicode 15, table 3-7). */
#include "fsm/base/utf8.h"

#include "fsm/base/check.h"

#define HIGH_BITS 0x8080808080808080ull
#define LOW_BITS  0x0101010101010101ull

static bool is_plain(struct slice text);
static uint64_t odd_bytes(const uint8_t *at);
static unsigned sequence_len(uint8_t lead);

enum utf8_verdict utf8_check(struct slice text)
{
    bool control = false;
    if (is_plain(text)) {
        return UTF8_OK;
    }
    for (size_t at = 0; at < text.len;) {
        uint32_t code = 0;
        unsigned len = utf8_decode(text, at, &code);
        if (len == 0) {
            return UTF8_INVALID;
        }
        control = control || code < 0x20 || (code >= 0x7f && code <= 0x9f);
        at += len;
    }
    return control ? UTF8_CONTROL : UTF8_OK;
}

unsigned utf8_decode(struct slice text, size_t at, uint32_t *out_code)
{
    static const uint32_t code_min[5] = {0, 0, 0x80, 0x800, 0x10000};
    CHECK(at < text.len);
    uint8_t lead = text.base[at];
    unsigned len = sequence_len(lead);
    if (len == 0 || len > text.len - at) {
        return 0;
    }
    uint32_t code = len == 1 ? lead : lead & (0xffu >> (len + 1));
    for (unsigned i = 1; i < len; i++) {
        uint8_t next = text.base[at + i];
        if ((next & 0xc0) != 0x80) {
            return 0;
        }
        code = (code << 6) | (next & 0x3fu);
    }
    if (code < code_min[len] || code > 0x10ffff || (code >= 0xd800 && code <= 0xdfff)) {
        return 0;
    }
    *out_code = code;
    return len;
}

/* The fast path: returns true if the string has at least eight bytes and all are printable ASCII,
 * as in most keys and owners. Checks eight bytes at a time; the last word overlaps the one
 * before. */
static bool is_plain(struct slice text)
{
    if (text.len < sizeof(uint64_t)) {
        return false;
    }
    uint64_t odd = odd_bytes(text.base + text.len - sizeof(uint64_t));
    for (size_t at = 0; at + sizeof(uint64_t) <= text.len; at += sizeof(uint64_t)) {
        odd |= odd_bytes(text.base + at);
    }
    return (odd & HIGH_BITS) == 0;
}

/* Tests eight bytes at once. The result has a byte's high bit set if that byte is not printable
 * ASCII; the other bits are meaningless. `word` catches bytes above 0x7f, and `word + 1` catches
 * 0x7f. The last term catches bytes below 0x20, with the high bits set first so that no borrow
 * crosses bytes. A carry out of 0xff only affects a word that fails anyway. */
static uint64_t odd_bytes(const uint8_t *at)
{
    uint64_t word;
    memcpy(&word, at, sizeof word);
    return word | (word + LOW_BITS) | ~((word | HIGH_BITS) - 0x20 * LOW_BITS);
}

static unsigned sequence_len(uint8_t lead)
{
    if (lead < 0x80) {
        return 1;
    }
    if (lead >= 0xc2 && lead <= 0xdf) {
        return 2;
    }
    if (lead >= 0xe0 && lead <= 0xef) {
        return 3;
    }
    return lead >= 0xf0 && lead <= 0xf4 ? 4 : 0;
}
