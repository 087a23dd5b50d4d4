/* From tables, eight bytes at a time (Kounavis and Berry 2005). Where the processor multiplies
 * without carries, long input is first folded into 16 bytes that have the same checksum. */
#include "raft/wrap/crc32.h"

#if defined(__x86_64__)
#include <immintrin.h>
#endif

#include "fsm/base/crc_table.h"

#define BLOCK_LEN 16u

/* x^192 and x^128 modulo the CRC polynomial. The carry-less CRC multiplies the two halves of a
 * 16-byte block by these constants to fold them into the next block. */
#define X_POWER_192 0xC5B9CD4C
#define X_POWER_128 0xE8A45605

static const uint32_t table[8][256] = {
    CRC_ROW(0x04C11DB7u, 0x09823B6Eu, 0x130476DCu, 0x2608EDB8u, 0x4C11DB70u, 0x9823B6E0u,
            0x34867077u, 0x690CE0EEu),
    CRC_ROW(0xD219C1DCu, 0xA0F29E0Fu, 0x452421A9u, 0x8A484352u, 0x10519B13u, 0x20A33626u,
            0x41466C4Cu, 0x828CD898u),
    CRC_ROW(0x01D8AC87u, 0x03B1590Eu, 0x0762B21Cu, 0x0EC56438u, 0x1D8AC870u, 0x3B1590E0u,
            0x762B21C0u, 0xEC564380u),
    CRC_ROW(0xDC6D9AB7u, 0xBC1A28D9u, 0x7CF54C05u, 0xF9EA980Au, 0xF7142DA3u, 0xEAE946F1u,
            0xD1139055u, 0xA6E63D1Du),
    CRC_ROW(0x490D678Du, 0x921ACF1Au, 0x20F48383u, 0x41E90706u, 0x83D20E0Cu, 0x036501AFu,
            0x06CA035Eu, 0x0D9406BCu),
    CRC_ROW(0x1B280D78u, 0x36501AF0u, 0x6CA035E0u, 0xD9406BC0u, 0xB641CA37u, 0x684289D9u,
            0xD08513B2u, 0xA5CB3AD3u),
    CRC_ROW(0x4F576811u, 0x9EAED022u, 0x399CBDF3u, 0x73397BE6u, 0xE672F7CCu, 0xC824F22Fu,
            0x9488F9E9u, 0x2DD0EE65u),
    CRC_ROW(0x5BA1DCCAu, 0xB743B994u, 0x6A466E9Fu, 0xD48CDD3Eu, 0xADD8A7CBu, 0x5F705221u,
            0xBEE0A442u, 0x79005533u),
};

unsigned on_raft_crc32(const void *bytes, size_t len, unsigned crc) __asm__("__wrap_byteCrc32");

static uint32_t crc32_by_tables(uint32_t crc, const uint8_t *bytes, size_t len)
{
    while (len >= 8) {
        uint32_t head = crc ^ ((uint32_t)bytes[0] << 24 | (uint32_t)bytes[1] << 16 |
                               (uint32_t)bytes[2] << 8 | (uint32_t)bytes[3]);
        crc = table[7][head >> 24] ^ table[6][(head >> 16) & 255] ^ table[5][(head >> 8) & 255] ^
              table[4][head & 255] ^ table[3][bytes[4]] ^ table[2][bytes[5]] ^ table[1][bytes[6]] ^
              table[0][bytes[7]];
        bytes += 8;
        len -= 8;
    }
    while (len > 0) {
        crc = (crc << 8) ^ table[0][((crc >> 24) ^ *bytes) & 255];
        bytes++;
        len--;
    }
    return crc;
}

#if defined(__x86_64__)
/* Continues `crc` over `count` blocks of BLOCK_LEN bytes, at least one, with carry-less
 * multiplication. */
[[gnu::target("pclmul,ssse3")]] static uint32_t crc32_by_folding(uint32_t crc, const uint8_t *bytes,
                                                                 size_t count)
{
    const __m128i reversed = _mm_set_epi8(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
    const __m128i powers = _mm_set_epi64x(X_POWER_192, X_POWER_128);
    __m128i moved = _mm_set_epi32((int)crc, 0, 0, 0);
    __m128i sum = moved;
    for (size_t i = 0; i < count; i++) {
        __m128i block = _mm_loadu_si128((const void *)(bytes + i * BLOCK_LEN));
        sum = moved ^ _mm_shuffle_epi8(block, reversed);
        moved = _mm_clmulepi64_si128(sum, powers, 0x11) ^ _mm_clmulepi64_si128(sum, powers, 0x00);
    }
    uint8_t folded[BLOCK_LEN];
    _mm_storeu_si128((void *)folded, _mm_shuffle_epi8(sum, reversed));
    return crc32_by_tables(0, folded, sizeof folded);
}
#endif

uint32_t crc32_raft(uint32_t crc, const uint8_t *bytes, size_t len)
{
#if defined(__x86_64__)
    if (len >= 2 * BLOCK_LEN && __builtin_cpu_supports("pclmul")) {
        crc = crc32_by_folding(crc, bytes, len / BLOCK_LEN);
        return crc32_by_tables(crc, bytes + len - len % BLOCK_LEN, len % BLOCK_LEN);
    }
#endif
    return crc32_by_tables(crc, bytes, len);
}

/* The function that the linker substitutes for libraft's byteCrc32(). */
[[gnu::used]] unsigned on_raft_crc32(const void *bytes, size_t len, unsigned crc)
{
    return crc32_raft(crc, bytes, len);
}
