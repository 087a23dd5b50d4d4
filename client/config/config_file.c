/* UTF-16 is decoded here because iconv(3) loads it from a module, which small images lack. UTF-16
 * is what `tenure cluster invite > FILE` leaves in Windows PowerShell. */
#include "client/config/config_file.h"

#include "fsm/base/check.h"

#define BYTE_ORDER_MARK 0xfeffu

static uint32_t next_utf16(struct slice file, bool big_endian, size_t *at);
static void append_utf8(uint32_t code, struct buf *out);

void config_file_decode(struct slice file, struct buf *out)
{
    /* Without a byte order mark, the first character shows the encoding: it is ASCII in every file
     * that we read. */
    bool even = file.len >= 2 && file.len % 2 == 0;
    bool big = slice_starts_with(file, slice_text("\xfe\xff")) ||
               (even && file.base[0] == 0 && file.base[1] != 0);
    bool wide = big || slice_starts_with(file, slice_text("\xff\xfe")) ||
                (even && file.base[0] != 0 && file.base[1] == 0);
    size_t at = slice_starts_with(file, slice_text(BOM_UTF8)) ? sizeof BOM_UTF8 - 1 : 0;
    uint32_t previous = 0;
    while (at < file.len) {
        uint32_t code = wide ? next_utf16(file, big, &at) : file.base[at++];
        bool skipped = (code == '\n' && previous == '\r') || (code == BYTE_ORDER_MARK && at == 2) ||
                       (code == 0x1a && at == file.len); /* DOS's end-of-file mark */
        previous = code;
        if (skipped) {
            continue;
        }
        if (wide && code >= 0x80) {
            append_utf8(code, out);
        } else {
            buf_append_u8(out, code == '\r' ? '\n' : (uint8_t)code);
        }
    }
}

const char *config_file_prepare(struct slice file, struct buf *out_text,
                                struct config_scan *out_scan)
{
    buf_init(out_text, 2 * CONFIG_TEXT_LEN_MAX + 2);
    if (file.len > CONFIG_TEXT_LEN_MAX) {
        *out_scan = (struct config_scan){.why = "too long for a configuration file"};
        return nullptr;
    }
    config_file_decode(file, out_text);
    config_scan(buf_slice(out_text), out_scan);
    if (out_scan->why != nullptr) {
        return nullptr;
    }
    if (out_scan->ends_in_comment) {
        buf_append_u8(out_text, '\n'); /* libconfig needs a newline after a comment */
    }
    buf_append_u8(out_text, '\0');
    CHECK(!buf_overflown(out_text));
    return (const char *)out_text->base;
}

static uint32_t next_utf16(struct slice file, bool big_endian, size_t *at)
{
    uint32_t high = 0; /* a high surrogate that waits for its low one */
    while (*at + 2 <= file.len) {
        const uint8_t *bytes = file.base + *at;
        uint32_t unit = (uint32_t)bytes[big_endian ? 0 : 1] << 8 | bytes[big_endian ? 1 : 0];
        bool low = unit >= 0xdc00 && unit <= 0xdfff;
        *at += 2;
        if (high != 0) {
            return low ? 0x10000 + ((high - 0xd800) << 10) + (unit - 0xdc00) : 0;
        }
        if (unit < 0xd800 || unit > 0xdbff) {
            return low ? 0 : unit;
        }
        high = unit;
    }
    *at = file.len;
    return 0;
}

/* Appends the UTF-8 encoding of a code point, which must be at least U+0080. */
static void append_utf8(uint32_t code, struct buf *out)
{
    static const uint8_t leads[] = {0, 0xc0, 0xe0, 0xf0};
    unsigned more = code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
    buf_append_u8(out, (uint8_t)(leads[more] | code >> (6 * more)));
    while (more-- > 0) {
        buf_append_u8(out, (uint8_t)(0x80 | (code >> (6 * more) & 0x3f)));
    }
}
