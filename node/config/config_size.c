/* Sizes as text. Integer arithmetic only, so that no locale changes the decimal point. */
#include "node/config/config_size.h"

#include <stdckdint.h>
#include <string.h>

#include "fsm/base/digits.h"

#define DIGITS "0123456789"
#define SPACES " \t\r\n"

static uint64_t take_unit(struct slice *rest);
static struct slice take(struct slice *rest, const char *bytes, size_t len_max);
static uint64_t scale_fraction(struct slice digits, uint64_t factor);

bool config_size_parse(struct slice text, struct config_size *out_size)
{
    (void)take(&text, SPACES, SIZE_MAX);
    struct slice whole = take(&text, DIGITS, SIZE_MAX);
    bool has_point = take(&text, ".", 1).len > 0;
    struct slice fraction = take(&text, DIGITS, SIZE_MAX);
    (void)take(&text, SPACES, SIZE_MAX);
    bool has_unit = text.len > 0;
    uint64_t factor = take_unit(&text);
    (void)take(&text, SPACES, SIZE_MAX);
    if (text.len > 0 || (has_point && (fraction.len == 0 || factor == 1))) {
        return false;
    }
    uint64_t bytes = 0;
    if (!decimal_parse(whole, &bytes) || ckd_mul(&bytes, bytes, factor) ||
        ckd_add(&bytes, bytes, scale_fraction(fraction, factor))) {
        return false;
    }
    *out_size = (struct config_size){.bytes = bytes, .has_unit = has_unit};
    return true;
}

/* Removes a unit from the start of *rest, and returns its bytes. Without a unit it returns 1. */
static uint64_t take_unit(struct slice *rest)
{
    static const char *const prefixes[] = {"Kk", "Mm", "Gg", "Tt"};
    uint64_t factor = 1;
    for (size_t i = 0; factor == 1 && i < sizeof prefixes / sizeof prefixes[0]; i++) {
        if (take(rest, prefixes[i], 1).len > 0) {
            factor <<= 10 * (i + 1);
            (void)take(rest, "Ii", 1);
        }
    }
    (void)take(rest, "Bb", 1);
    return factor;
}

/* Removes up to `len_max` bytes from the start of *rest while they are among `bytes`, and returns
 * them. */
static struct slice take(struct slice *rest, const char *bytes, size_t len_max)
{
    struct slice taken = slice_from(rest->base, 0);
    while (taken.len < len_max && rest->len > 0 && rest->base[0] != 0 &&
           strchr(bytes, rest->base[0]) != nullptr) {
        taken.len++;
        *rest = slice_from(rest->base + 1, rest->len - 1);
    }
    return taken;
}

/* Returns 0.DIGITS times `factor`, rounded up. It goes from the last digit to the first, so that no
 * number of digits overflows. */
static uint64_t scale_fraction(struct slice digits, uint64_t factor)
{
    uint64_t bytes = 0;
    for (size_t i = digits.len; i > 0; i--) {
        bytes = ((uint64_t)(digits.base[i - 1] - '0') * factor + bytes + 9) / 10;
    }
    return bytes;
}
