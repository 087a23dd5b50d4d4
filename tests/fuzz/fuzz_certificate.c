/* Fuzz target: certificates and requests for them (node/net/tls/certificate and key_screen).
 *
 * In a handshake they are encrypted and in a frame they are base64, so that other targets hardly
 * get there. The input is tried as it is, and as DER in each wrapping. A request that names a node
 * can be signed, and where the screen has seen no costly key OpenSSL must find none. */
#include <openssl/err.h>
#include <openssl/pem.h>

#include "node/net/tls/key_screen.h"
#include "tests/node/net/tls/tls_people.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static struct papers authority;

static void try_request(struct slice text)
{
    struct certificate_subject subject = {.cluster_id = {1}};
    if (certificate_node_id(text, &subject.node_id) != STATUS_OK) {
        return;
    }
    struct certificate_signer signer = {buf_slice(&authority.key),
                                        buf_slice(&authority.certificate), people_now_s()};
    struct certificate_why why;
    struct certificate_about about;
    struct buf made;
    buf_init(&made, 2 * CERTIFICATE_TEXT_LEN_MAX);
    CHECK(certificate_sign(&signer, text, &subject, &made, &why) == STATUS_OK);
    CHECK(certificate_read(buf_slice(&made), &about) == STATUS_OK);
    CHECK(!about.is_ca && about.node_id == subject.node_id);
    buf_deinit(&made);
}

static void try_certificate(struct slice text)
{
    struct certificate_about about;
    uint8_t hash[CERTIFICATE_FINGERPRINT_LEN];
    if (certificate_fingerprint(text, hash) == STATUS_OK &&
        certificate_read(text, &about) == STATUS_OK) {
        CHECK(about.is_ca || about.node_id != 0);
        CHECK(!certificate_is_signed_by(text, buf_slice(&authority.certificate)));
    }
}

static void try_wrapped(const char *label, struct slice der, void (*try_text)(struct slice text))
{
    BIO *text = BIO_new(BIO_s_mem());
    CHECK(text != nullptr && PEM_write_bio(text, label, "", der.base, (long)der.len) > 0);
    char *base = nullptr;
    long len = BIO_get_mem_data(text, &base);
    try_text(slice_from(base, (size_t)len));
    BIO_free(text);
}

static void try_screen(struct slice der)
{
    struct buf chain = people_chain(der, 1);
    X509 *certificate =
        key_screen_chain(buf_slice(&chain)) ? d2i_X509(nullptr, &der.base, (long)der.len) : nullptr;
    EVP_PKEY *key = certificate != nullptr ? X509_get0_pubkey(certificate) : nullptr;
    int spelled_out = 0;
    if (key != nullptr && EVP_PKEY_is_a(key, "EC")) {
        CHECK(EVP_PKEY_get_int_param(key, "decoded-from-explicit", &spelled_out) == 1);
        CHECK(spelled_out == 0);
        CHECK(ASN1_STRING_get0_data(X509_get0_pubkey_bitstr(certificate))[0] == 4);
    }
    X509_free(certificate);
    ERR_clear_error();
    buf_deinit(&chain);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len == 0 || len > CERTIFICATE_TEXT_LEN_MAX) {
        return 0;
    }
    if (authority.key.len == 0) {
        authority = people_found(people_cluster);
    }
    struct slice bytes = slice_from(data, len);
    (void)key_screen_chain(bytes);
    try_screen(bytes);
    try_request(bytes);
    try_certificate(bytes);
    try_wrapped(PEM_STRING_X509_REQ, bytes, try_request);
    try_wrapped(PEM_STRING_X509, bytes, try_certificate);
    return 0;
}
