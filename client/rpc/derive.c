/* Derives a key from several strings. The digest is SHA-256 (FIPS 180-4), which every language has.
 * Each string is preceded by its length, so that no two lists give the same input.
 * docs/protocol.md, part 3, is the specification, and tests/golden/derived_ids.hex has examples. */
#include <string.h>

#include <sodium.h>

#include "client/tenure.h"

/* Each string is hashed with its length before it, as a big-endian number of this many bytes. */
#define LENGTH_LEN 8u

static void write_length(uint8_t *to, uint64_t length)
{
    for (unsigned i = 0; i < LENGTH_LEN; i++) {
        to[i] = (uint8_t)(length >> (8 * (LENGTH_LEN - 1 - i)));
    }
}

void tenure_derive_id(const char *const *parts, size_t part_count,
                      struct tenure_derived_id *out_derived)
{
    crypto_hash_sha256_state sha;
    (void)crypto_hash_sha256_init(&sha);
    for (size_t i = 0; i < part_count; i++) {
        uint8_t length[LENGTH_LEN];
        size_t len = strlen(parts[i]);
        write_length(length, len);
        (void)crypto_hash_sha256_update(&sha, length, sizeof length);
        (void)crypto_hash_sha256_update(&sha, (const uint8_t *)parts[i], len);
    }
    static_assert(sizeof out_derived->identity == crypto_hash_sha256_BYTES, "the whole digest");
    (void)crypto_hash_sha256_final(&sha, out_derived->identity);
    (void)sodium_bin2hex(out_derived->id, sizeof out_derived->id, out_derived->identity,
                         sizeof out_derived->id / 2);
}
