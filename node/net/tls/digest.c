/* OpenSSL's low-level calls: EVP allocates for each digest, and a machine's configuration may take
 * SHA-1 away from it. */
#define OPENSSL_SUPPRESS_DEPRECATED

#include "node/net/tls/digest.h"

#include <openssl/sha.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/digits.h"

void digest_sha1_hex(struct slice bytes, char out_hex[DIGEST_SHA1_HEX_LEN])
{
    SHA_CTX state;
    uint8_t sum[SHA_DIGEST_LENGTH];
    CHECK(SHA1_Init(&state) == 1 && SHA1_Update(&state, bytes.base, bytes.len) == 1 &&
          SHA1_Final(sum, &state) == 1);
    char text[DIGEST_SHA1_HEX_LEN + 1];
    hex_encode(sum, sizeof sum, text);
    memcpy(out_hex, text, DIGEST_SHA1_HEX_LEN);
}

void digest_sha256(struct slice bytes, uint8_t out_sum[DIGEST_SHA256_LEN])
{
    SHA256_CTX state;
    CHECK(SHA256_Init(&state) == 1 && SHA256_Update(&state, bytes.base, bytes.len) == 1 &&
          SHA256_Final(out_sum, &state) == 1);
}

void digest_sha256_hex(struct slice bytes, char out_hex[DIGEST_SHA256_HEX_LEN])
{
    uint8_t sum[DIGEST_SHA256_LEN];
    digest_sha256(bytes, sum);
    char text[DIGEST_SHA256_HEX_LEN + 1];
    hex_encode(sum, sizeof sum, text);
    memcpy(out_hex, text, DIGEST_SHA256_HEX_LEN);
}
