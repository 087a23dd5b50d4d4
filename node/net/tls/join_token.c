/* libsodium's base64 decoder refuses padding and unused bits, so a token has one spelling. */
#include "node/net/tls/join_token.h"

#include <openssl/evp.h>
#include <openssl/rand.h>
#include <sodium.h>
#include <string.h>

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"
#include "node/net/tls/certificate_internal.h"

#define PREFIX    "tenure-join-"
#define VERSION   "1-"
#define EPHEMERAL "e" /* precedes the version in a token for ephemeral nodes */
#define FIXED_LEN (CLUSTER_ID_LEN + CERTIFICATE_FINGERPRINT_LEN + JOIN_TOKEN_SECRET_LEN)
#define CRC_LEN   4u
#define BASE64    sodium_base64_VARIANT_URLSAFE_NO_PADDING
#define BYTES_MAX (JOIN_TOKEN_TEXT_LEN_MAX / 4u * 3u)

static_assert(FIXED_LEN + JOIN_TOKEN_ADDRESSES_LEN_MAX + CRC_LEN <
                  (JOIN_TOKEN_TEXT_LEN_MAX - sizeof PREFIX EPHEMERAL VERSION) / 4u * 3u,
              "the longest token fits");

void join_token_write(const struct join_token *token, struct buf *out)
{
    struct buf bytes;
    buf_init(&bytes, BYTES_MAX);
    buf_append(&bytes, token->cluster_id, sizeof token->cluster_id);
    buf_append(&bytes, token->fingerprint, sizeof token->fingerprint);
    buf_append(&bytes, token->secret, sizeof token->secret);
    buf_append(&bytes, token->addresses, strlen(token->addresses));
    buf_append_u32(&bytes, crc32c(0, bytes.base, bytes.len));
    CHECK(!buf_overflown(&bytes));
    const char *start = token->ephemeral ? PREFIX EPHEMERAL VERSION : PREFIX VERSION;
    buf_append(out, start, strlen(start));
    char text[JOIN_TOKEN_TEXT_LEN_MAX + 1];
    (void)sodium_bin2base64(text, sizeof text, bytes.base, bytes.len, BASE64);
    buf_append(out, text, strlen(text));
    buf_deinit(&bytes);
}

static bool read_addresses(struct slice text, struct join_token *out_token)
{
    if (text.len == 0 || text.len > JOIN_TOKEN_ADDRESSES_LEN_MAX) {
        return false;
    }
    for (size_t at = 0; at < text.len; at++) {
        if (text.base[at] <= ' ' || text.base[at] > '~') {
            return false;
        }
    }
    memcpy(out_token->addresses, text.base, text.len);
    out_token->addresses[text.len] = '\0';
    return true;
}

static struct slice without_blanks(struct slice text)
{
    while (text.len > 0 && strchr(" \t\r\n", text.base[0]) != nullptr && text.base[0] != '\0') {
        text = slice_from(text.base + 1, text.len - 1);
    }
    while (text.len > 0 && strchr(" \t\r\n", text.base[text.len - 1]) != nullptr &&
           text.base[text.len - 1] != '\0') {
        text.len--;
    }
    return text;
}

static enum status refuse_token(struct certificate_why *out_why, enum status status,
                                const char *why)
{
    certificate_say(out_why, why);
    return status;
}

enum status join_token_read(struct slice text, struct join_token *out_token,
                            struct certificate_why *out_why)
{
    text = without_blanks(text);
    if (!slice_starts_with(text, slice_text(PREFIX))) {
        return refuse_token(out_why, STATUS_MALFORMED, "a join token begins with " PREFIX);
    }
    text = slice_from(text.base + strlen(PREFIX), text.len - strlen(PREFIX));
    out_token->ephemeral = slice_starts_with(text, slice_text(EPHEMERAL));
    const char *version = out_token->ephemeral ? EPHEMERAL VERSION : VERSION;
    if (!slice_starts_with(text, slice_text(version))) {
        return refuse_token(out_why, STATUS_INCOMPATIBLE,
                            "the join token has a version that this node does not support");
    }
    text = slice_from(text.base + strlen(version), text.len - strlen(version));
    uint8_t bytes[BYTES_MAX];
    size_t len = 0;
    bool whole = sodium_base642bin(bytes, sizeof bytes, (const char *)text.base, text.len, nullptr,
                                   &len, nullptr, BASE64) == 0 &&
                 len > FIXED_LEN + CRC_LEN &&
                 bytes_load_u32(bytes + len - CRC_LEN) == crc32c(0, bytes, len - CRC_LEN);
    if (!whole) {
        return refuse_token(out_why, STATUS_MALFORMED,
                            "the join token is incomplete or was altered; copy it again");
    }
    memcpy(out_token->cluster_id, bytes, CLUSTER_ID_LEN);
    memcpy(out_token->fingerprint, bytes + CLUSTER_ID_LEN, CERTIFICATE_FINGERPRINT_LEN);
    memcpy(out_token->secret, bytes + FIXED_LEN - JOIN_TOKEN_SECRET_LEN, JOIN_TOKEN_SECRET_LEN);
    if (!read_addresses(slice_from(bytes + FIXED_LEN, len - FIXED_LEN - CRC_LEN), out_token)) {
        return refuse_token(out_why, STATUS_MALFORMED, "the join token's addresses can't be read");
    }
    return STATUS_OK;
}

void join_token_draw_secret(uint8_t out_secret[JOIN_TOKEN_SECRET_LEN])
{
    CHECK(RAND_bytes(out_secret, JOIN_TOKEN_SECRET_LEN) == 1);
}

void join_token_hash(const uint8_t secret[JOIN_TOKEN_SECRET_LEN],
                     uint8_t out_hash[JOIN_TOKEN_HASH_LEN])
{
    unsigned len = 0;
    CHECK(EVP_Digest(secret, JOIN_TOKEN_SECRET_LEN, out_hash, &len, EVP_sha256(), nullptr) == 1 &&
          len == JOIN_TOKEN_HASH_LEN);
}
