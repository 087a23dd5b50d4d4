/* The certificates have every extension that OpenSSL's strict mode demands, which Python turns on
 * from version 3.13: critical basic constraints, key usage, and both key identifiers. */
#include "node/net/tls/root.h"

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/param_build.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/digits.h"
#include "node/net/tls/certificate_internal.h"

#define UNTIL_S      253402300799u /* the end of 9999: "no expiry" in RFC 5280, 4.1.2.5 */
#define POINT_LEN    65u           /* an uncompressed P-256 public key */
#define NAME_LEN_MAX 253u
#define NAME_BYTES   "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

/* Derives the private scalar as in FIPS 186-5, A.2.1: a hash that is much longer than the group's
 * order, reduced to 1..order-1. */
static BIGNUM *derive_scalar(const struct root_seed *seed, const EC_GROUP *group)
{
    static const char label[] = "tenure root 1";
    uint8_t message[sizeof label + CLUSTER_ID_LEN];
    memcpy(message, label, sizeof label);
    memcpy(message + sizeof label, seed->cluster_id, CLUSTER_ID_LEN);
    uint8_t hash[64];
    CHECK(HMAC(EVP_sha512(), seed->anchor_secret, ANCHOR_LEN, message, sizeof message, hash,
               nullptr) != nullptr);
    BIGNUM *scalar = BN_bin2bn(hash, sizeof hash, BN_secure_new());
    BIGNUM *limit = BN_dup(EC_GROUP_get0_order(group));
    BN_CTX *scratch = BN_CTX_secure_new();
    CHECK(scalar != nullptr && limit != nullptr && scratch != nullptr &&
          BN_sub_word(limit, 1) == 1 && BN_nnmod(scalar, scalar, limit, scratch) == 1 &&
          BN_add_word(scalar, 1) == 1);
    BN_CTX_free(scratch);
    BN_free(limit);
    explicit_bzero(hash, sizeof hash);
    return scalar;
}

static EVP_PKEY *derive_key(const struct root_seed *seed)
{
    EC_GROUP *group = EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1);
    CHECK(group != nullptr);
    BIGNUM *scalar = derive_scalar(seed, group);
    EC_POINT *point = EC_POINT_new(group);
    uint8_t public_key[POINT_LEN];
    CHECK(point != nullptr && EC_POINT_mul(group, point, scalar, nullptr, nullptr, nullptr) == 1 &&
          EC_POINT_point2oct(group, point, POINT_CONVERSION_UNCOMPRESSED, public_key, POINT_LEN,
                             nullptr) == POINT_LEN);
    OSSL_PARAM_BLD *build = OSSL_PARAM_BLD_new();
    CHECK(build != nullptr &&
          OSSL_PARAM_BLD_push_utf8_string(build, OSSL_PKEY_PARAM_GROUP_NAME, "P-256", 0) == 1 &&
          OSSL_PARAM_BLD_push_BN(build, OSSL_PKEY_PARAM_PRIV_KEY, scalar) == 1 &&
          OSSL_PARAM_BLD_push_octet_string(build, OSSL_PKEY_PARAM_PUB_KEY, public_key, POINT_LEN) ==
              1);
    OSSL_PARAM *params = OSSL_PARAM_BLD_to_param(build);
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(nullptr, "EC", nullptr);
    EVP_PKEY *key = nullptr;
    CHECK(params != nullptr && context != nullptr && EVP_PKEY_fromdata_init(context) == 1 &&
          EVP_PKEY_fromdata(context, &key, EVP_PKEY_KEYPAIR, params) == 1);
    EVP_PKEY_CTX_free(context);
    OSSL_PARAM_free(params);
    OSSL_PARAM_BLD_free(build);
    EC_POINT_free(point);
    BN_clear_free(scalar);
    EC_GROUP_free(group);
    return key;
}

/* Returns the root certificate without its signature. */
static X509 *draft_root(const struct root_seed *seed, EVP_PKEY *key)
{
    char id[2 * CLUSTER_ID_LEN + 1];
    char title[64];
    hex_encode(seed->cluster_id, CLUSTER_ID_LEN, id);
    (void)snprintf(title, sizeof title, "Tenure root %s", id);
    X509 *root = certificate_draft(key, title, nullptr, 0, UNTIL_S);
    certificate_extend(root, root, NID_basic_constraints, "critical,CA:TRUE,pathlen:0");
    certificate_extend(root, root, NID_key_usage, "critical,keyCertSign");
    certificate_extend(root, root, NID_subject_key_identifier, "hash");
    return root;
}

/* Adds an IP address or a host name to `names`, once. Skips anything else, since some clients
 * reject a whole certificate for one malformed name. */
static void add_name(GENERAL_NAMES *names, const char *text)
{
    GENERAL_NAME *name = a2i_GENERAL_NAME(nullptr, nullptr, nullptr, GEN_IPADD, text, 0);
    size_t len = strlen(text);
    if (name == nullptr && len > 0 && strspn(text, NAME_BYTES) == len && text[0] != '.' &&
        text[len - 1] != '.' && strstr(text, "..") == nullptr) {
        name = a2i_GENERAL_NAME(nullptr, nullptr, nullptr, GEN_DNS, text, 0);
    }
    for (int idx = 0; name != nullptr && idx < sk_GENERAL_NAME_num(names); idx++) {
        if (GENERAL_NAME_cmp(name, sk_GENERAL_NAME_value(names, idx)) == 0) {
            GENERAL_NAME_free(name);
            name = nullptr;
        }
    }
    CHECK(name == nullptr || sk_GENERAL_NAME_push(names, name) > 0);
    ERR_clear_error();
}

static void add_names(X509 *certificate, const char *list)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    CHECK(names != nullptr);
    for (const char *at = list; *at != '\0'; at += *at == ',' ? 1 : 0) {
        size_t len = strcspn(at, ",");
        if (len > 0 && len <= NAME_LEN_MAX) {
            char text[NAME_LEN_MAX + 1] = "";
            memcpy(text, at, at[len - 1] == '.' ? len - 1 : len);
            add_name(names, text);
        }
        at += len;
    }
    CHECK(X509_add1_ext_i2d(certificate, NID_subject_alt_name, names, 0, 0) == 1);
    GENERAL_NAMES_free(names);
}

void root_write(const struct root_seed *seed, struct buf *out_certificate)
{
    EVP_PKEY *key = derive_key(seed);
    CHECK(certificate_finish(draft_root(seed, key), key, out_certificate) == STATUS_OK);
    EVP_PKEY_free(key);
}

void root_issue(const struct root_seed *seed, const char *names, struct buf *out_certificate,
                struct buf *out_key)
{
    certificate_draw_key(out_key);
    struct slice key_text = buf_slice(out_key);
    EVP_PKEY *key = certificate_take_key(&key_text);
    CHECK(key != nullptr);
    EVP_PKEY *root_key = derive_key(seed);
    X509 *root = draft_root(seed, root_key);
    X509 *leaf = certificate_draft(key, "Tenure node", X509_get_subject_name(root), 0, UNTIL_S);
    add_names(leaf, names);
    certificate_extend(leaf, root, NID_basic_constraints, "critical,CA:FALSE");
    certificate_extend(leaf, root, NID_key_usage, "critical,digitalSignature");
    certificate_extend(leaf, root, NID_ext_key_usage, "serverAuth");
    certificate_extend(leaf, root, NID_subject_key_identifier, "hash");
    certificate_extend(leaf, root, NID_authority_key_identifier, "keyid:always");
    CHECK(certificate_finish(leaf, root_key, out_certificate) == STATUS_OK);
    X509_free(root);
    EVP_PKEY_free(root_key);
    EVP_PKEY_free(key);
}
