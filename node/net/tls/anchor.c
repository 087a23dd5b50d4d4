/* The anchor's secret key is an HMAC-SHA-256 of a fixed label, keyed with the CA's private key. */
#include "node/net/tls/anchor.h"

#include <openssl/err.h>
#include <openssl/hmac.h>

#include "node/net/tls/certificate_internal.h"

bool anchor_derive(struct slice ca_key, uint8_t out_secret[ANCHOR_LEN])
{
    static const uint8_t label[] = "tenure anchor 1";
    EVP_PKEY *key = certificate_take_key(&ca_key);
    uint8_t *der = nullptr;
    int len = key != nullptr ? i2d_PrivateKey(key, &der) : 0;
    bool good = len > 0 && HMAC(EVP_sha256(), der, len, label, sizeof label - 1, out_secret,
                                nullptr) != nullptr;
    OPENSSL_clear_free(der, len > 0 ? (size_t)len : 0);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return good;
}

bool anchor_public_key(const uint8_t secret[ANCHOR_LEN], uint8_t out_key[ANCHOR_LEN])
{
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nullptr, secret, ANCHOR_LEN);
    size_t len = ANCHOR_LEN;
    bool good = pair != nullptr && EVP_PKEY_get_raw_public_key(pair, out_key, &len) == 1;
    EVP_PKEY_free(pair);
    ERR_clear_error();
    return good;
}

X509 *anchor_sign(const uint8_t *secret, X509 *certificate)
{
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nullptr, secret, ANCHOR_LEN);
    X509 *copy = pair != nullptr ? X509_dup(certificate) : nullptr;
    if (copy != nullptr && X509_sign(copy, pair, nullptr) <= 0) {
        X509_free(copy);
        copy = nullptr;
    }
    EVP_PKEY_free(pair);
    ERR_clear_error();
    return copy;
}

bool anchor_has_signed(const uint8_t *public_key, X509 *certificate)
{
    EVP_PKEY *key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nullptr, public_key, ANCHOR_LEN);
    bool good = key != nullptr && X509_verify(certificate, key) == 1;
    EVP_PKEY_free(key);
    ERR_clear_error();
    return good;
}
