/* The low bits of a cursor are the index of its slot. Patterns are matched without recursion: after
 * a mismatch, the last `*` consumes one more byte and matching resumes from there. */
#include "node/api/resp/scan.h"

#define SLOT_COUNT  (2ull * RESP_SCANS_MAX)
#define NUMBERS_MAX (1ull << 53)

static bool item_matches(struct slice pattern, size_t *at, uint8_t byte);
static bool class_matches(struct slice pattern, size_t *at, uint8_t byte);

uint64_t resp_cursor_save(struct resp_cursors *cursors, struct rng *rng, uint64_t previous,
                          struct slice key)
{
    CHECK(key.len > 0 && key.len <= KEY_LEN_MAX);
    uint64_t idx = (previous != 0 ? previous ^ 1 : 2ull * cursors->scan_count++) % SLOT_COUNT;
    struct resp_cursor *cursor = &cursors->slots[idx];
    cursor->number = (1 + rng_below(rng, NUMBERS_MAX / SLOT_COUNT - 1)) * SLOT_COUNT + idx;
    cursor->key_len = key.len;
    memcpy(cursor->key, key.base, key.len);
    return cursor->number;
}

struct slice resp_cursor_find(const struct resp_cursors *cursors, uint64_t number)
{
    const struct resp_cursor *cursor = &cursors->slots[number % SLOT_COUNT];
    return number != 0 && cursor->number == number ? slice_from(cursor->key, cursor->key_len)
                                                   : (struct slice){0};
}

bool resp_pattern_matches(struct slice pattern, struct slice key)
{
    size_t at = 0;
    size_t key_at = 0;
    size_t star_end = 0; /* index after the last `*`; 0 if there was none */
    size_t star_key_at = 0;
    while (key_at < key.len) {
        if (at < pattern.len && pattern.base[at] == '*') {
            star_end = ++at;
            star_key_at = key_at;
        } else if (at < pattern.len && item_matches(pattern, &at, key.base[key_at])) {
            key_at++;
        } else if (star_end != 0) {
            at = star_end;
            key_at = ++star_key_at;
        } else {
            return false;
        }
    }
    while (at < pattern.len && pattern.base[at] == '*') {
        at++;
    }
    return at == pattern.len;
}

struct slice resp_pattern_prefix(struct slice pattern)
{
    size_t len = 0;
    while (len < pattern.len && strchr("*?[\\", pattern.base[len]) == nullptr) {
        len++;
    }
    return slice_from(pattern.base, len);
}

/* Returns true if `byte` matches the pattern's element at *at: a literal, an escape, `?` or a
 * class. Advances *at past the element. */
static bool item_matches(struct slice pattern, size_t *at, uint8_t byte)
{
    uint8_t first = pattern.base[(*at)++];
    if (first == '[') {
        return class_matches(pattern, at, byte);
    }
    if (first == '\\' && *at < pattern.len) {
        return pattern.base[(*at)++] == byte;
    }
    return first == '?' || first == byte;
}

/* Returns true if `byte` matches the character class that starts at *at, just after its `[`, and
 * advances *at past it. As in Redis, a range may run backwards, and the end of the pattern closes a
 * class. */
static bool class_matches(struct slice pattern, size_t *at, uint8_t byte)
{
    bool negated = *at < pattern.len && pattern.base[*at] == '^';
    bool found = false;
    *at += negated ? 1 : 0;
    while (*at < pattern.len) {
        uint8_t from = pattern.base[(*at)++];
        uint8_t to = from;
        if (from == '\\' && *at < pattern.len) {
            from = pattern.base[(*at)++];
            to = from;
        } else if (from == ']') {
            break;
        } else if (*at + 1 < pattern.len && pattern.base[*at] == '-') {
            to = pattern.base[*at + 1];
            *at += 2;
        }
        found = found || (byte >= min_u64(from, to) && byte <= max_u64(from, to));
    }
    return found != negated;
}
