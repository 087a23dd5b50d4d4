/* Durations as text. Integer arithmetic only, so that 1.1s is exactly 1100 ms. */
#include "fsm/base/duration.h"

#include <stdckdint.h>
#include <string.h>

#include "fsm/base/units.h"

#define MS_PER_MINUTE (60 * MS_PER_S)
#define MS_PER_HOUR   (60 * MS_PER_MINUTE)
#define MS_PER_DAY    (24 * MS_PER_HOUR)
#define DIGITS        "0123456789"

static const struct unit {
    const char *name;
    uint64_t ms;
} units[] = {
    {"d", MS_PER_DAY}, {"h", MS_PER_HOUR}, {"m", MS_PER_MINUTE}, {"s", MS_PER_S}, {"ms", 1},
};

#define UNIT_COUNT (sizeof units / sizeof units[0])

static size_t number_len(const char *text);
static bool scale_number(const char *number, size_t len, uint64_t unit_ms, uint64_t *out_ms);
static void append_term(struct duration_text *out, uint64_t number, const char *suffix);

bool duration_parse(const char *text, uint64_t *out_ms)
{
    uint64_t sum_ms = 0;
    const char *at = text;
    for (size_t i = 0; i < UNIT_COUNT; i++) {
        size_t len = number_len(at);
        size_t name_len = strcspn(at + len, DIGITS);
        if (len == 0 || name_len != strlen(units[i].name) ||
            memcmp(at + len, units[i].name, name_len) != 0) {
            continue;
        }
        uint64_t term_ms = 0;
        if (!scale_number(at, len, units[i].ms, &term_ms) || !add_u64(sum_ms, term_ms, &sum_ms)) {
            return false;
        }
        at += len + name_len;
    }
    if (at == text || *at != '\0') {
        return false;
    }
    *out_ms = sum_ms;
    return true;
}

struct duration_text duration_exact(uint64_t ms)
{
    struct duration_text out = {{0}};
    if (ms < MS_PER_S) {
        append_term(&out, ms, ms == 0 ? "s" : "ms");
        return out;
    }
    /* People say 24h and 36h, but 2d. */
    for (size_t i = ms < 2 * MS_PER_DAY ? 1 : 0; units[i].ms > MS_PER_S; i++) {
        if (ms >= units[i].ms) {
            append_term(&out, ms / units[i].ms, units[i].name);
            ms %= units[i].ms;
        }
    }
    if (ms > 0) {
        append_term(&out, ms / MS_PER_S, ms % MS_PER_S == 0 ? "s" : ".");
    }
    for (uint64_t place = MS_PER_S / 10; place > 0 && ms % (place * 10) != 0; place /= 10) {
        append_term(&out, ms / place % 10, ms % place == 0 ? "s" : "");
    }
    return out;
}

struct duration_text duration_rough(uint64_t ms)
{
    uint64_t step_ms = ms >= 2 * MS_PER_DAY  ? MS_PER_HOUR
                       : ms >= MS_PER_HOUR   ? MS_PER_MINUTE
                       : ms >= 10 * MS_PER_S ? MS_PER_S
                       : ms >= MS_PER_S      ? MS_PER_S / 10
                                             : 1;
    return duration_exact(ms - ms % step_ms);
}

/* Returns the length of the decimal number at the start of `text`. A point counts only between
 * digits. */
static size_t number_len(const char *text)
{
    size_t whole = strspn(text, DIGITS);
    size_t fraction = whole > 0 && text[whole] == '.' ? strspn(text + whole + 1, DIGITS) : 0;
    return fraction > 0 ? whole + 1 + fraction : whole;
}

static bool scale_number(const char *number, size_t len, uint64_t unit_ms, uint64_t *out_ms)
{
    uint64_t value = 0;
    uint64_t divisor = 1;
    bool is_fraction = false;
    for (size_t i = 0; i < len; i++) {
        if (number[i] == '.') {
            is_fraction = true;
        } else if (ckd_mul(&value, value, 10u) ||
                   !add_u64(value, (uint64_t)(number[i] - '0'), &value) ||
                   (is_fraction && ckd_mul(&divisor, divisor, 10u))) {
            return false;
        }
    }
    if (ckd_mul(&value, value, unit_ms) || value % divisor != 0) {
        return false;
    }
    *out_ms = value / divisor;
    return true;
}

static void append_term(struct duration_text *out, uint64_t number, const char *suffix)
{
    size_t len = strlen(out->text) + 1;
    for (uint64_t rest = number / 10; rest > 0; rest /= 10) {
        len++;
    }
    CHECK(len + strlen(suffix) < sizeof out->text);
    memcpy(out->text + len, suffix, strlen(suffix) + 1);
    do {
        out->text[--len] = DIGITS[number % 10];
        number /= 10;
    } while (number > 0);
}
