/* CRC-32C from tables, as processors other than x86-64 compute it. */
#include "fsm/base/hash.h"
#include "tests/unit.h"

/* By the definition. */
static uint32_t crc_bit_by_bit(uint32_t crc, const uint8_t *bytes, size_t len)
{
    crc = ~crc;
    for (size_t idx = 0; idx < len; idx++) {
        crc ^= bytes[idx];
        for (unsigned bit = 0; bit < 8; bit++) {
            crc = (crc >> 1) ^ ((crc & 1u) != 0 ? 0x82F63B78u : 0);
        }
    }
    return ~crc;
}

UNIT(test_crc32c__every_entry_of_the_tables_is_right)
{
    assert_int_equal(crc32c_portable(0, "123456789", 9), 0xe3069283);
    for (unsigned at = 0; at < 8; at++) {
        for (unsigned value = 0; value < 256; value++) {
            uint8_t word[8] = {0};
            word[at] = (uint8_t)value;
            assert_int_equal(crc32c_portable(0, word, 8), crc_bit_by_bit(0, word, 8));
        }
    }
}

UNIT(test_crc32c__all_ways_agree_at_any_length_and_alignment)
{
    uint8_t bytes[80];
    for (size_t idx = 0; idx < sizeof bytes; idx++) {
        bytes[idx] = (uint8_t)hash64(idx, "", 0);
    }
    uint32_t crc = 0;
    for (size_t from = 0; from < 8; from++) {
        for (size_t len = 0; from + len <= sizeof bytes; len++) {
            uint32_t expected = crc_bit_by_bit(crc, bytes + from, len);
            assert_int_equal(crc32c_portable(crc, bytes + from, len), expected);
            assert_int_equal(crc32c(crc, bytes + from, len), expected);
            crc = expected;
        }
    }
}
