/* libraft's checksum, computed by us: the same numbers, also where libraft asks for them. */
#include "raft/wrap/crc32.h"

#include "fsm/base/rng.h"
#include "tests/unit.h"

/* The linker's names for the function that is replaced: as libraft calls it, and as it was. */
unsigned called_by_raft(const void *bytes, size_t len, unsigned crc) __asm__("byteCrc32");
unsigned of_raft(const void *bytes, size_t len, unsigned crc) __asm__("__real_byteCrc32");

/* CRC-32/MPEG-2 is this checksum begun with ones; its check value is in the catalogue of Cook. */
UNIT(test_crc32__known_value)
{
    assert_int_equal(crc32_raft(UINT32_MAX, (const uint8_t *)"123456789", 9), 0x0376E6E7);
    assert_int_equal(crc32_raft(0, (const uint8_t *)"", 0), 0);
}

UNIT(test_crc32__is_that_of_libraft)
{
    struct rng rng;
    rng_init(&rng, 7);
    uint8_t bytes[300];
    for (size_t len = 0; len < sizeof bytes; len++) {
        bytes[len] = (uint8_t)rng_next(&rng);
        uint32_t start = (uint32_t)rng_next(&rng);
        unsigned expected = of_raft(bytes, len, start);
        assert_int_equal(crc32_raft(start, bytes, len), expected);
        assert_int_equal(called_by_raft(bytes, len, start), expected);
    }
}
