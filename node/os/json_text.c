/* RFC 8259, section 7. */
#include "node/os/json_text.h"

#include "fsm/base/digits.h"
#include "fsm/base/utf8.h"

#define REPLACEMENT_CHARACTER 0xfffdu

static void append_utf16_unit(struct buf *out, uint32_t unit);

void json_append_text(struct buf *out, struct slice text)
{
    buf_append_u8(out, '"');
    for (size_t at = 0; at < text.len;) {
        uint32_t code = 0;
        unsigned len = utf8_decode(text, at, &code);
        at += len > 0 ? len : 1;
        if (len == 0) {
            append_utf16_unit(out, REPLACEMENT_CHARACTER);
        } else if (code == '"' || code == '\\') {
            buf_append_u8(out, '\\');
            buf_append_u8(out, (uint8_t)code);
        } else if (code >= 0x20 && code < 0x7f) {
            buf_append_u8(out, (uint8_t)code);
        } else if (code < 0x10000) {
            append_utf16_unit(out, code);
        } else {
            append_utf16_unit(out, 0xd800 + ((code - 0x10000) >> 10));
            append_utf16_unit(out, 0xdc00 + (code & 0x3ff));
        }
    }
    buf_append_u8(out, '"');
}

static void append_utf16_unit(struct buf *out, uint32_t unit)
{
    char escape[7] = "\\u";
    hex_encode((const uint8_t[]){(uint8_t)(unit >> 8), (uint8_t)unit}, 2, escape + 2);
    buf_append(out, escape, 6);
}
