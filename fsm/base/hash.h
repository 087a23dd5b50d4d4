/* A checksum and two hash functions.
 *
 * crc32c (Castagnoli polynomial 0x1EDC6F41, reflected, as in RFC 3720 appendix B.4) detects damage
 * to stored or transmitted bytes. hash64 (FNV-1a with a final avalanche) computes digests; it is
 * the same on every machine, and does not resist crafted collisions. hash64_keyed (SipHash-1-3,
 * Aumasson and Bernstein 2012) is for hash tables: without its key, an attacker cannot craft
 * collisions. */
#ifndef FSM_BASE_HASH_H_
#define FSM_BASE_HASH_H_

#include <stddef.h>
#include <stdint.h>

/* Checksum of `len` bytes continued from `crc`; start with 0. */
uint32_t crc32c(uint32_t crc, const void *bytes, size_t len);

/* Computes the same checksum as crc32c() from tables. crc32c() uses it on processors without SSE
 * 4.2. */
uint32_t crc32c_portable(uint32_t crc, const void *bytes, size_t len);

/* Hash of `len` bytes continued from `seed`; any seed will do. */
uint64_t hash64(uint64_t seed, const void *bytes, size_t len);

struct hash_key {
    uint64_t words[2];
};

/* Returns the SipHash-1-3 of `len` bytes with a secret key. */
uint64_t hash64_keyed(const struct hash_key *key, const void *bytes, size_t len);

#endif
