/* Tests each algorithm with a call that may fail, then runs the node's own code, which assumes that
 * they work. */
#include "node/net/tls/self_test.h"

#include <openssl/conf.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <string.h>

#include "node/net/tls/certificate_internal.h"
#include "node/net/tls/session.h"

/* An arbitrary Unix time, used both to create the test certificates and to validate them. */
#define NOW_S 1800000000u

static const char *find_missing_algorithm(void);
static bool can_hash(const EVP_MD *digest);
static bool can_store_key(EVP_PKEY *key);
static bool try_certificates(bool sessions, struct certificate_why *out_why);
static uint64_t on_time(void *ctx);

bool self_test_openssl(bool sessions, char out_why[SELF_TEST_WHY_LEN])
{
    struct certificate_why why = {"it can't sign with a P-256 key"};
    ERR_clear_error();
    const char *missing = find_missing_algorithm();
    if (missing != nullptr) {
        const char *reason = ERR_reason_error_string(ERR_peek_error());
        (void)snprintf(why.text, sizeof why.text, "it %s (%s)", missing,
                       reason != nullptr ? reason : "no reason given");
    }
    ERR_clear_error();
    if (missing == nullptr && try_certificates(sessions, &why)) {
        return true;
    }
    char *path = CONF_get1_default_config_file();
    (void)snprintf(
        out_why, SELF_TEST_WHY_LEN,
        "OpenSSL can't be used as %.128s configures it: %s. Nodes need ECDSA on P-256, and "
        "for TLS version 1.3 and X25519: change that file, or name another one for this "
        "process in OPENSSL_CONF",
        path != nullptr ? path : "openssl.cnf", why.text);
    OPENSSL_free(path);
    return false;
}

static const char *find_missing_algorithm(void)
{
    uint8_t byte = 0;
    if (OPENSSL_init_crypto(OPENSSL_INIT_LOAD_CONFIG, nullptr) != 1) {
        return "refuses the file";
    }
    if (!can_hash(EVP_sha256()) || !can_hash(EVP_sha1())) { /* the latter for key identifiers */
        return "has no provider of SHA-256 and SHA-1";
    }
    if (RAND_bytes(&byte, 1) != 1) {
        return "gives no random bytes";
    }
    EVP_PKEY *key = EVP_EC_gen("P-256");
    const char *missing = key == nullptr        ? "has no provider of P-256 keys"
                          : !can_store_key(key) ? "has no provider that writes and reads keys"
                                                : nullptr;
    EVP_PKEY_free(key);
    return missing;
}

static bool can_hash(const EVP_MD *digest)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    return EVP_Digest("", 0, hash, nullptr, digest, nullptr) == 1;
}

static bool can_store_key(EVP_PKEY *key)
{
    BIO *text = BIO_new(BIO_s_mem());
    CHECK(text != nullptr);
    bool written = PEM_write_bio_PrivateKey(text, key, nullptr, nullptr, 0, nullptr, nullptr) == 1;
    EVP_PKEY *again = written ? PEM_read_bio_PrivateKey(text, nullptr, nullptr, nullptr) : nullptr;
    bool stored = again != nullptr && i2d_PUBKEY(again, nullptr) > 0;
    EVP_PKEY_free(again);
    BIO_free(text);
    return stored;
}

/* Creates a CA and a node certificate from one key, and if `sessions` runs a handshake with them.
 * Returns true if all of that works. */
static bool try_certificates(bool sessions, struct certificate_why *out_why)
{
    struct buf key;
    struct buf ca;
    struct buf request;
    struct buf certificate;
    buf_init(&key, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&ca, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&certificate, CERTIFICATE_TEXT_LEN_MAX);
    const struct certificate_subject subject = {.node_id = 1};
    certificate_draw_key(&key);
    bool good =
        certificate_create_ca(buf_slice(&key), subject.cluster_id, NOW_S, &ca) == STATUS_OK &&
        certificate_request(buf_slice(&key), &request) == STATUS_OK;
    const struct certificate_signer signer = {buf_slice(&key), buf_slice(&ca), NOW_S};
    good = good && certificate_sign(&signer, buf_slice(&request), &subject, &certificate,
                                    out_why) == STATUS_OK;
    const struct tls_options options = {.key = buf_slice(&key),
                                        .certificate = buf_slice(&certificate),
                                        .ca_certs = buf_slice(&ca),
                                        .now_s = on_time};
    good = good && (!sessions || tls_try_handshake(&options, out_why));
    buf_deinit(&key);
    buf_deinit(&ca);
    buf_deinit(&request);
    buf_deinit(&certificate);
    return good;
}

static uint64_t on_time(void *)
{
    return NOW_S;
}
