/* Made as the product makes them, but for authorities that people bring along. */
#include "tests/node/net/tls/tls_people.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <time.h>

const uint8_t people_cluster[CLUSTER_ID_LEN] = {0xab, 1, 2, 3};
const uint8_t people_other_cluster[CLUSTER_ID_LEN] = {0xab, 1, 2, 4};

uint64_t people_now_s(void)
{
    struct timespec now;
    CHECK(clock_gettime(CLOCK_REALTIME, &now) == 0);
    return (uint64_t)now.tv_sec;
}

static struct papers new_papers(void)
{
    struct papers papers;
    buf_init(&papers.key, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&papers.certificate, CERTIFICATE_TEXT_LEN_MAX);
    certificate_draw_key(&papers.key);
    return papers;
}

struct papers people_found(const uint8_t cluster_id[CLUSTER_ID_LEN])
{
    struct papers papers = new_papers();
    CHECK(certificate_create_ca(buf_slice(&papers.key), cluster_id, people_now_s(),
                            &papers.certificate) == STATUS_OK);
    return papers;
}

/* Frees the key. */
static struct papers found_with(EVP_PKEY *key)
{
    struct papers papers = new_papers();
    BIO *text = BIO_new(BIO_s_mem());
    CHECK(key != nullptr &&
          PEM_write_bio_PrivateKey(text, key, nullptr, nullptr, 0, nullptr, nullptr) == 1);
    char *base = nullptr;
    long len = BIO_get_mem_data(text, &base);
    buf_clear(&papers.key);
    buf_append(&papers.key, base, (size_t)len);
    BIO_free(text);
    EVP_PKEY_free(key);
    CHECK(certificate_create_ca(buf_slice(&papers.key), people_cluster, people_now_s(),
                            &papers.certificate) == STATUS_OK);
    return papers;
}

struct papers people_found_by(const char *kind)
{
    bool rsa = strcmp(kind, "RSA") == 0;
    return found_with(rsa ? EVP_RSA_gen(2048) : EVP_PKEY_Q_keygen(nullptr, nullptr, kind));
}

struct papers people_found_written(const char *parameter, const char *value)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    CHECK(key != nullptr && EVP_PKEY_set_utf8_string_param(key, parameter, value) == 1);
    return found_with(key);
}

static X509 *parse(const struct papers *papers)
{
    BIO *text = BIO_new_mem_buf(papers->certificate.base, (int)papers->certificate.len);
    X509 *certificate = PEM_read_bio_X509(text, nullptr, nullptr, nullptr);
    BIO_free(text);
    CHECK(certificate != nullptr);
    return certificate;
}

static void set_extension(X509 *certificate, int kind, const char *value)
{
    int at = X509_get_ext_by_NID(certificate, kind, -1);
    X509_EXTENSION_free(at < 0 ? nullptr : X509_delete_ext(certificate, at));
    if (value != nullptr) {
        X509_EXTENSION *extension = X509V3_EXT_conf_nid(nullptr, nullptr, kind, value);
        CHECK(X509_add_ext(certificate, extension, -1) == 1);
        X509_EXTENSION_free(extension);
    }
}

/* Sign what was changed, and put it in the place of what was there. */
static void finish(struct papers *papers, X509 *certificate, const struct papers *signer)
{
    BIO *text = BIO_new_mem_buf(signer->key.base, (int)signer->key.len);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(text, nullptr, nullptr, nullptr);
    BIO_free(text);
    CHECK(X509_sign(certificate, key, EVP_sha256()) > 0);
    text = BIO_new(BIO_s_mem());
    CHECK(PEM_write_bio_X509(text, certificate) == 1);
    char *bytes = nullptr;
    long len = BIO_get_mem_data(text, &bytes);
    buf_clear(&papers->certificate);
    buf_append(&papers->certificate, bytes, (size_t)len);
    BIO_free(text);
    EVP_PKEY_free(key);
}

/* Its certificate, again, under that name, and as one that may found others. */
static void sign_again(struct papers *papers, const char *title, const struct papers *signer)
{
    X509 *certificate = parse(papers);
    X509_NAME *name = X509_NAME_new();
    CHECK(X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, (const uint8_t *)title, -1, -1, 0) ==
          1);
    CHECK(X509_set_subject_name(certificate, name) == 1);
    X509_NAME_free(name);
    set_extension(certificate, NID_basic_constraints, "critical,CA:TRUE");
    X509 *above = papers == signer ? certificate : parse(signer);
    CHECK(X509_set_issuer_name(certificate, X509_get_subject_name(above)) == 1);
    finish(papers, certificate, signer);
    X509_free(papers == signer ? nullptr : above);
    X509_free(certificate);
}

struct papers people_found_odd(int kind, const char *value)
{
    struct papers papers = people_found(people_cluster);
    X509 *certificate = parse(&papers);
    set_extension(certificate, kind, value);
    finish(&papers, certificate, &papers);
    X509_free(certificate);
    return papers;
}

void people_found_two(struct papers *out_above, struct papers *out_below)
{
    *out_above = people_found(people_cluster);
    *out_below = people_found(people_cluster);
    sign_again(out_above, "above", out_above);
    sign_again(out_below, "below", out_above);
}

struct papers people_admit(const struct papers *authority, const uint8_t cluster_id[CLUSTER_ID_LEN],
                           uint64_t node_id, uint64_t made_s)
{
    struct papers papers = new_papers();
    struct buf request;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    CHECK(certificate_request(buf_slice(&papers.key), &request) == STATUS_OK);
    struct certificate_signer signer = {buf_slice(&authority->key),
                                        buf_slice(&authority->certificate), made_s};
    struct certificate_subject subject = {.node_id = node_id};
    memcpy(subject.cluster_id, cluster_id, CLUSTER_ID_LEN);
    struct certificate_why why;
    CHECK(certificate_sign(&signer, buf_slice(&request), &subject, &papers.certificate, &why) ==
          STATUS_OK);
    buf_deinit(&request);
    return papers;
}

static void append_length(struct buf *out, size_t len)
{
    const uint8_t bytes[] = {(uint8_t)(len >> 16), (uint8_t)(len >> 8), (uint8_t)len};
    buf_append(out, bytes, sizeof bytes);
}

struct buf people_chain(struct slice der, unsigned count)
{
    struct buf chain;
    buf_init(&chain, 1u << 20);
    buf_append_u8(&chain, 0); /* no context */
    append_length(&chain, count * (3 + der.len + 2));
    for (unsigned i = 0; i < count; i++) {
        append_length(&chain, der.len);
        buf_append(&chain, der.base, der.len);
        buf_append_u16(&chain, 0); /* no extensions */
    }
    return chain;
}

void people_free(struct papers *papers)
{
    buf_deinit(&papers->key);
    buf_deinit(&papers->certificate);
}
