/* crc32c by the SSE 4.2 instruction where the processor has it, chosen when called, else from
 * tables, eight bytes at a time (Kounavis and Berry 2005). */
#include "fsm/base/hash.h"

#include <string.h>

#include "fsm/base/crc_table.h"

#define FNV_OFFSET 0xcbf29ce484222325ull
#define FNV_PRIME  0x100000001b3ull

/* Lookup tables for the reflected CRC-32C polynomial 0x82F63B78. */
static const uint32_t crc32c_table[8][256] = {
    CRC_ROW(0xF26B8303u, 0xE13B70F7u, 0xC79A971Fu, 0x8AD958CFu, 0x105EC76Fu, 0x20BD8EDEu,
            0x417B1DBCu, 0x82F63B78u),
    CRC_ROW(0x13A29877u, 0x274530EEu, 0x4E8A61DCu, 0x9D14C3B8u, 0x3FC5F181u, 0x7F8BE302u,
            0xFF17C604u, 0xFBC3FAF9u),
    CRC_ROW(0xA541927Eu, 0x4F6F520Du, 0x9EDEA41Au, 0x38513EC5u, 0x70A27D8Au, 0xE144FB14u,
            0xC76580D9u, 0x8B277743u),
    CRC_ROW(0xDD45AAB8u, 0xBF672381u, 0x7B2231F3u, 0xF64463E6u, 0xE964B13Du, 0xD725148Bu,
            0xABA65FE7u, 0x52A0C93Fu),
    CRC_ROW(0x38116FACu, 0x7022DF58u, 0xE045BEB0u, 0xC5670B91u, 0x8F2261D3u, 0x1BA8B557u,
            0x37516AAEu, 0x6EA2D55Cu),
    CRC_ROW(0xEF306B19u, 0xDB8CA0C3u, 0xB2F53777u, 0x6006181Fu, 0xC00C303Eu, 0x85F4168Du,
            0x0E045BEBu, 0x1C08B7D6u),
    CRC_ROW(0x68032CC8u, 0xD0065990u, 0xA5E0C5D1u, 0x4E2DFD53u, 0x9C5BFAA6u, 0x3D5B83BDu,
            0x7AB7077Au, 0xF56E0EF4u),
    CRC_ROW(0x493C7D27u, 0x9278FA4Eu, 0x211D826Du, 0x423B04DAu, 0x847609B4u, 0x0D006599u,
            0x1A00CB32u, 0x34019664u),
};

static uint64_t avalanche(uint64_t x);
static inline void sip_round(uint64_t *v);

/* Loads eight bytes as a little-endian number; one instruction on a little-endian machine. */
static inline uint64_t load_word(const uint8_t *at)
{
    uint64_t word;
    memcpy(&word, at, sizeof word);
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
    word = __builtin_bswap64(word);
#endif
    return word;
}

#if defined(__x86_64__)
[[gnu::target("sse4.2")]] static uint32_t crc32c_sse42(uint32_t crc, const uint8_t *bytes,
                                                       size_t len)
{
    uint64_t wide = crc;
    for (; len >= 8; bytes += 8, len -= 8) {
        uint64_t word;
        memcpy(&word, bytes, sizeof word);
        wide = __builtin_ia32_crc32di(wide, word);
    }
    crc = (uint32_t)wide;
    for (; len > 0; bytes++, len--) {
        crc = __builtin_ia32_crc32qi(crc, *bytes);
    }
    return crc;
}
#endif

uint32_t crc32c(uint32_t crc, const void *bytes, size_t len)
{
#if defined(__x86_64__)
    if (__builtin_cpu_supports("sse4.2")) {
        return ~crc32c_sse42(~crc, bytes, len);
    }
#endif
    return crc32c_portable(crc, bytes, len);
}

uint32_t crc32c_portable(uint32_t crc, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    crc = ~crc;
    for (; len >= 8; at += 8, len -= 8) {
        uint64_t word = load_word(at) ^ crc;
        crc = crc32c_table[7][word & 255] ^ crc32c_table[6][(word >> 8) & 255] ^
              crc32c_table[5][(word >> 16) & 255] ^ crc32c_table[4][(word >> 24) & 255] ^
              crc32c_table[3][(word >> 32) & 255] ^ crc32c_table[2][(word >> 40) & 255] ^
              crc32c_table[1][(word >> 48) & 255] ^ crc32c_table[0][word >> 56];
    }
    for (; len > 0; at++, len--) {
        crc = (crc >> 8) ^ crc32c_table[0][(crc ^ *at) & 255];
    }
    return ~crc;
}

uint64_t hash64(uint64_t seed, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    uint64_t h = FNV_OFFSET ^ avalanche(seed);
    for (; len >= 8; at += 8, len -= 8) {
        h = (h ^ load_word(at)) * FNV_PRIME;
        h ^= h >> 32;
    }
    for (; len > 0; at++, len--) {
        h = (h ^ *at) * FNV_PRIME;
    }
    return avalanche(h);
}

/* SipHash-1-3 has one round per word and three at the end. This variant suffices for hash tables,
 * whose hashes an attacker never sees. */
uint64_t hash64_keyed(const struct hash_key *key, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    uint64_t last = (uint64_t)len << 56;
    uint64_t v[4] = {
        key->words[0] ^ 0x736f6d6570736575ull,
        key->words[1] ^ 0x646f72616e646f6dull,
        key->words[0] ^ 0x6c7967656e657261ull,
        key->words[1] ^ 0x7465646279746573ull,
    };
    for (; len >= 8; at += 8, len -= 8) {
        uint64_t word = load_word(at);
        v[3] ^= word;
        sip_round(v);
        v[0] ^= word;
    }
    for (size_t i = 0; i < len; i++) {
        last |= (uint64_t)at[i] << (8 * i);
    }
    v[3] ^= last;
    sip_round(v);
    v[0] ^= last;
    v[2] ^= 0xff;
    for (unsigned i = 0; i < 3; i++) {
        sip_round(v);
    }
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}

/* The finaliser of MurmurHash3: every input bit reaches every output bit. */
static uint64_t avalanche(uint64_t x)
{
    x ^= x >> 33;
    x *= 0xff51afd7ed558ccdull;
    x ^= x >> 33;
    x *= 0xc4ceb9fe1a85ec53ull;
    x ^= x >> 33;
    return x;
}

static inline uint64_t rotate_left(uint64_t x, unsigned bits)
{
    return x << bits | x >> (64 - bits);
}

static inline void sip_round(uint64_t *v)
{
    v[0] += v[1];
    v[1] = rotate_left(v[1], 13) ^ v[0];
    v[0] = rotate_left(v[0], 32);
    v[2] += v[3];
    v[3] = rotate_left(v[3], 16) ^ v[2];
    v[0] += v[3];
    v[3] = rotate_left(v[3], 21) ^ v[0];
    v[2] += v[1];
    v[1] = rotate_left(v[1], 17) ^ v[2];
    v[2] = rotate_left(v[2], 32);
}
