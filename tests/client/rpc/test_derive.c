/* Ids that are derived from what they stand for: pinned bytes that every client library has to give
 * for the same parts, and lists of parts that must not meet. */
#include <stdio.h>
#include <string.h>

#include "client/tenure.h"
#include "fsm/base/buf.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

#define PARTS_MAX 3u

struct sample {
    const char *name;
    size_t count;
    const char *parts[PARTS_MAX];
};

#define X50 "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"

/* The long ones end just before, at and behind the edges of SHA-256's blocks. */
static const struct sample samples[] = {
    {"an empty part", 1, {""}},
    {"a user and a thread", 2, {"alice", "thread-1"}},
    {"three parts", 3, {"default", "alice", "thread-1"}},
    {"not ASCII", 2, {"Zo\xc3\xab", "\xe7\xb3\xb8"}},
    {"55 bytes", 1, {"47 bytes------------------------------------47."}},
    {"56 bytes", 1, {"48 bytes-------------------------------------48."}},
    {"63 bytes", 1, {"55 bytes--------------------------------------------55."}},
    {"64 bytes", 1, {"56 bytes---------------------------------------------56."}},
    {"several blocks", 2, {X50 X50 X50, X50 X50}},
};

#define SAMPLE_COUNT (sizeof samples / sizeof *samples)

/* What is digested: each part behind its length, eight bytes, big-endian. */
static void write_parts(const struct sample *sample, struct buf *out)
{
    buf_clear(out);
    for (size_t i = 0; i < sample->count; i++) {
        size_t len = strlen(sample->parts[i]);
        assert_true(len < 256);
        buf_append_zeros(out, 7);
        buf_append_u8(out, (uint8_t)len);
        buf_append(out, sample->parts[i], len);
    }
}

UNIT(test_derive__gives_the_same_everywhere)
{
    struct golden *golden = golden_open("derived_ids.hex");
    struct buf parts;
    buf_init(&parts, 4096);
    for (size_t i = 0; i < SAMPLE_COUNT; i++) {
        char name[64];
        char id[33];
        struct tenure_derived_id derived;
        write_parts(&samples[i], &parts);
        tenure_derive_id(samples[i].parts, samples[i].count, &derived);
        (void)snprintf(name, sizeof name, "%s, parts", samples[i].name);
        assert_true(golden_matches(golden, name, buf_slice(&parts)));
        (void)snprintf(name, sizeof name, "%s, identity", samples[i].name);
        assert_true(
            golden_matches(golden, name, slice_from(derived.identity, sizeof derived.identity)));
        for (size_t at = 0; at < 16; at++) {
            (void)snprintf(&id[2 * at], 3, "%02x", derived.identity[at]);
        }
        assert_string_equal(derived.id, id);
    }
    buf_deinit(&parts);
    assert_true(golden_close(golden));
}

/* Parts that run into each other are other parts. */
UNIT(test_derive__where_a_part_ends_counts)
{
    static const struct sample alike[] = {
        {"", 2, {"ab", "c"}},     {"", 2, {"a", "bc"}},     {"", 1, {"abc"}},
        {"", 3, {"ab", "", "c"}}, {"", 2, {"c", "ab"}},     {"", 3, {"ab", "c", ""}},
        {"", 2, {"abc", ""}},     {"", 3, {"", "ab", "c"}},
    };
    enum { COUNT = sizeof alike / sizeof *alike };
    struct tenure_derived_id derived[COUNT];
    for (size_t i = 0; i < COUNT; i++) {
        tenure_derive_id(alike[i].parts, alike[i].count, &derived[i]);
        for (size_t before = 0; before < i; before++) {
            assert_string_not_equal(derived[i].id, derived[before].id);
        }
    }
}
