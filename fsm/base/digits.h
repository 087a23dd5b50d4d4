/* Hexadecimal and decimal digits. These use no locale and no formatting function of the C library,
 * so the state machine may call them. */
#ifndef FSM_BASE_DIGITS_H_
#define FSM_BASE_DIGITS_H_

#include <stdckdint.h>

#include "fsm/base/slice.h"

/* Writes two lower-case digits for each byte and a NUL: 2 * len + 1 bytes in all. */
static inline void hex_encode(const uint8_t *bytes, size_t len, char *out_text)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < len; i++) {
        out_text[2 * i] = digits[bytes[i] >> 4];
        out_text[2 * i + 1] = digits[bytes[i] & 15u];
    }
    out_text[2 * len] = '\0';
}

/* Parses an unsigned number. Returns true if `text` consists of one or more decimal digits whose
 * value fits 64 bits. */
static inline bool decimal_parse(struct slice text, uint64_t *out_value)
{
    uint64_t value = 0;
    for (size_t i = 0; i < text.len; i++) {
        if (text.base[i] < '0' || text.base[i] > '9' || ckd_mul(&value, value, 10u) ||
            ckd_add(&value, value, (uint64_t)(text.base[i] - '0'))) {
            return false;
        }
    }
    if (text.len > 0) {
        *out_value = value;
    }
    return text.len > 0;
}

/* As decimal_parse(), but refuses a leading zero, which a writer may have meant as octal. */
static inline bool decimal_parse_strict(struct slice text, uint64_t *out_value)
{
    return (text.len < 2 || text.base[0] != '0') && decimal_parse(text, out_value);
}

#endif
