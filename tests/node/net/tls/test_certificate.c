/* Certificates: what they say, and what is not signed or not believed. */
#include "node/net/tls/certificate.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "tests/node/net/tls/tls_people.h"
#include "tests/unit.h"

#define DAY_S (24ull * 3600)

UNIT(test_certificate__names_cluster_and_node)
{
    struct papers authority = people_found(people_cluster);
    uint64_t now_s = people_now_s();
    struct papers node = people_admit(&authority, people_cluster, 0x1234567890abcdef, now_s);
    struct certificate_about about;
    assert_int_equal(certificate_read(buf_slice(&node.certificate), &about), STATUS_OK);
    assert_false(about.is_ca);
    assert_memory_equal(about.cluster_id, people_cluster, CLUSTER_ID_LEN);
    assert_true(about.node_id == 0x1234567890abcdef);
    assert_int_equal(about.from_s, now_s - CERTIFICATE_SKEW_S);
    assert_int_equal(about.until_s, now_s + 30 * DAY_S);
    assert_in_range(certificate_renewal_s(&about), now_s + 19 * DAY_S, now_s + 20 * DAY_S);

    assert_int_equal(certificate_read(buf_slice(&authority.certificate), &about), STATUS_OK);
    assert_true(about.is_ca);
    assert_int_equal(certificate_read(buf_slice(&authority.key), &about), STATUS_MALFORMED);
    assert_int_equal(certificate_read(slice_text(""), &about), STATUS_MALFORMED);
    people_free(&node);
    people_free(&authority);
}

static struct papers operators_ca(void)
{
    struct papers above;
    struct papers below;
    people_found_two(&above, &below);
    people_free(&below);
    return above;
}

/* The clock may have been wrong by any amount when the CA was made. */
UNIT(test_certificate__a_generated_authority_signs_at_any_date)
{
    struct papers authority = people_found(people_cluster);
    const uint64_t dates_s[] = {5, people_now_s() - 365 * DAY_S,
                                people_now_s() + 2 * CERTIFICATE_CA_LIFETIME_S};
    for (size_t i = 0; i < sizeof dates_s / sizeof dates_s[0]; i++) {
        struct papers node = people_admit(&authority, people_cluster, 5, dates_s[i]);
        struct certificate_about about;
        assert_int_equal(certificate_read(buf_slice(&node.certificate), &about), STATUS_OK);
        assert_int_equal(about.from_s, i == 0 ? 0 : dates_s[i] - CERTIFICATE_SKEW_S);
        assert_int_equal(about.until_s, dates_s[i] + CERTIFICATE_LIFETIME_S);
        people_free(&node);
    }
    people_free(&authority);
}

UNIT(test_certificate__one_that_ends_before_it_begins_is_due_when_it_begins)
{
    const struct certificate_about about = {.from_s = 2000, .until_s = 1000};
    assert_int_equal(certificate_renewal_s(&about), 2000);
}

/* No node outlives an operator's CA. */
UNIT(test_certificate__ends_with_its_authority)
{
    struct papers authority = operators_ca();
    uint64_t end_s = people_now_s() + CERTIFICATE_CA_LIFETIME_S;
    struct papers node = people_admit(&authority, people_cluster, 5, end_s - 10 * DAY_S);
    struct certificate_about about;
    assert_int_equal(certificate_read(buf_slice(&node.certificate), &about), STATUS_OK);
    assert_in_range(about.until_s, end_s - 2, end_s);
    people_free(&node);
    people_free(&authority);
}

static void expect_unsigned(const struct certificate_signer *signer, struct slice request,
                            enum status status, const char *words)
{
    struct certificate_subject subject = {.cluster_id = {1}, .node_id = 7};
    struct certificate_why why;
    struct buf out;
    buf_init(&out, CERTIFICATE_TEXT_LEN_MAX);
    assert_int_equal(certificate_sign(signer, request, &subject, &out, &why), status);
    assert_int_equal(out.len, 0);
    assert_non_null(strstr(why.text, words));
    buf_deinit(&out);
}

UNIT(test_certificate__is_signed_by_an_authority_for_the_owner_of_a_key)
{
    struct papers authority = operators_ca();
    struct papers other = people_found(people_cluster);
    uint64_t now_s = people_now_s();
    struct papers node = people_admit(&authority, people_cluster, 6, now_s);
    struct buf request;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    assert_int_equal(certificate_request(buf_slice(&node.key), &request), STATUS_OK);
    struct slice asked = buf_slice(&request);
    struct certificate_signer good = {buf_slice(&authority.key), buf_slice(&authority.certificate),
                                      now_s};
    struct certificate_signer bad[] = {
        {buf_slice(&other.key), good.certificate, now_s},
        {buf_slice(&node.key), buf_slice(&node.certificate), now_s},
        {good.key, good.certificate, now_s + CERTIFICATE_CA_LIFETIME_S + 9},
        {good.key, slice_text("nothing"), now_s},
    };
    static const char *const words[] = {"does not match the", "is not allowed", "expired",
                                        "can't be read"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        expect_unsigned(&bad[i], asked, STATUS_CORRUPT, words[i]);
    }
    expect_unsigned(&good, slice_text("hello"), STATUS_MALFORMED, "signing request");
    /* Somebody else's public key, signed with one's own: the last byte of the signature differs. */
    struct slice rest = asked;
    BIO *bio = BIO_new_mem_buf(rest.base, (int)rest.len);
    X509_REQ *parsed = PEM_read_bio_X509_REQ(bio, nullptr, nullptr, nullptr);
    assert_non_null(parsed);
    EVP_PKEY *thief = EVP_EC_gen("P-256");
    assert_true(X509_REQ_sign(parsed, thief, EVP_sha256()) > 0);
    BIO *text = BIO_new(BIO_s_mem());
    assert_int_equal(PEM_write_bio_X509_REQ(text, parsed), 1);
    char *stolen = nullptr;
    long len = BIO_get_mem_data(text, &stolen);
    expect_unsigned(&good, slice_from(stolen, (size_t)len), STATUS_MALFORMED,
                    "not signed with its own key");
    BIO_free(text);
    BIO_free(bio);
    EVP_PKEY_free(thief);
    X509_REQ_free(parsed);
    buf_deinit(&request);
    people_free(&node);
    people_free(&other);
    people_free(&authority);
}

/* A certificate with these alternative names, as an authority that is not ours may have made it. */
static enum status read_named(const char *names, struct certificate_about *out_about)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *certificate = X509_new();
    X509_set_version(certificate, X509_VERSION_3);
    X509_set_pubkey(certificate, key);
    X509_gmtime_adj(X509_getm_notBefore(certificate), 0);
    X509_gmtime_adj(X509_getm_notAfter(certificate), 3600);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(nullptr, nullptr, NID_subject_alt_name, names);
    assert_non_null(extension);
    X509_add_ext(certificate, extension, -1);
    assert_true(X509_sign(certificate, key, EVP_sha256()) > 0);
    BIO *text = BIO_new(BIO_s_mem());
    assert_int_equal(PEM_write_bio_X509(text, certificate), 1);
    char *base = nullptr;
    long len = BIO_get_mem_data(text, &base);
    enum status status = certificate_read(slice_from(base, (size_t)len), out_about);
    BIO_free(text);
    X509_EXTENSION_free(extension);
    X509_free(certificate);
    EVP_PKEY_free(key);
    return status;
}

#define GOOD_NAME "URI:tenure://000102030405060708090a0b0c0d0e0f/00000000000000ff"

UNIT(test_certificate__has_exactly_one_name)
{
    static const char *const bad[] = {
        "DNS:tenure",
        GOOD_NAME ",URI:tenure://000102030405060708090a0b0c0d0e0f/00000000000000fe",
        GOOD_NAME ",URI:https://example.org/",
        GOOD_NAME "0",
        GOOD_NAME "/",
        "URI:tenure://000102030405060708090a0b0c0d0e0f/00000000000000FF",
        "URI:tenure://000102030405060708090a0b0c0d0e0f/0000000000000000",
        "URI:tenure://000102030405060708090a0b0c0d0e0f/ 0000000000000ff",
        "URI:tenure://000102030405060708090a0b0c0d0e0f/0x000000000000ff",
        "URI:tenant://000102030405060708090a0b0c0d0e0f/00000000000000ff",
        "URI:tenure://0001020304050607080900000c0d0e/00000000000000ffff",
    };
    struct certificate_about about;
    assert_int_equal(read_named(GOOD_NAME, &about), STATUS_OK);
    assert_int_equal(about.node_id, 0xff);
    assert_int_equal(about.cluster_id[15], 0x0f);
    assert_int_equal(read_named("DNS:host," GOOD_NAME, &about), STATUS_OK);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        if (read_named(bad[i], &about) != STATUS_MALFORMED) {
            fail_msg("read: %s", bad[i]);
        }
    }
}

UNIT(test_certificate__request_with_a_costly_key_is_none_X7)
{
    struct papers costly = people_found_written("encoding", "explicit");
    struct buf request;
    uint64_t node_id = 0;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    assert_int_equal(certificate_request(buf_slice(&costly.key), &request), STATUS_OK);
    assert_int_equal(certificate_node_id(buf_slice(&request), &node_id), STATUS_MALFORMED);
    buf_deinit(&request);
    people_free(&costly);
}
