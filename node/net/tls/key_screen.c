/* Each tag must be the single byte that DER prescribes, and each length definite. OpenSSL accepts
 * other encodings too, and must not find a different key from the one screened here. */
#include "node/net/tls/key_screen.h"

#define TAG_INTEGER    0x02u
#define TAG_BIT_STRING 0x03u
#define TAG_NULL       0x05u
#define TAG_OBJECT     0x06u
#define TAG_SEQUENCE   0x30u
#define TAG_VERSION    0xa0u

/* Marks a DER length in long form. The low bits give the number of length bytes; 0 means
 * indefinite. */
#define LENGTH_LONG 0x80u

/* The number of DER sequences to skip in a certificate between its serial number and its public
 * key: signature algorithm, issuer, validity and subject. */
#define BEFORE_KEY_CERTIFICATE 4u

/* The number of DER sequences to skip in a signing request between its version and its public key:
 * only the subject. */
#define BEFORE_KEY_REQUEST 1u

/* The OIDs of the key types whose parameters are a sequence but not a curve (RFC 3279, RFC
 * 4055). */
static const uint8_t kind_dsa[] = {0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x01};
static const uint8_t kind_rsa_pss[] = {0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a};

/* How the BIT STRING of an uncompressed point begins: no unused bits, then the form byte 4. */
static const uint8_t uncompressed[] = {0x00, 0x04};

static bool screen_signed(struct slice der, unsigned before_key);
static bool screen_key(struct slice info);
static bool take_element(struct slice *rest, uint8_t tag, struct slice *out_content);
static bool take_counted(struct slice *rest, size_t width, struct slice *out_content);

bool key_screen_chain(struct slice body)
{
    struct slice context;
    struct slice list;
    if (!take_counted(&body, 1, &context) || !take_counted(&body, 3, &list)) {
        return false;
    }
    for (unsigned i = 0; i < KEY_SCREEN_CHAIN_MAX && list.len > 0; i++) {
        struct slice der;
        struct slice extensions;
        if (!take_counted(&list, 3, &der) || !take_counted(&list, 2, &extensions) ||
            !screen_signed(der, BEFORE_KEY_CERTIFICATE)) {
            return false;
        }
    }
    return list.len == 0 && body.len == 0;
}

bool key_screen_request(struct slice der)
{
    return screen_signed(der, BEFORE_KEY_REQUEST);
}

/* Finds the public key in a certificate (RFC 5280, section 4.1) or a signing request, which begin
 * alike, and returns true if the key is cheap to parse. */
static bool screen_signed(struct slice der, unsigned before_key)
{
    struct slice whole;
    struct slice fields;
    struct slice field;
    if (!take_element(&der, TAG_SEQUENCE, &whole) || !take_element(&whole, TAG_SEQUENCE, &fields)) {
        return false;
    }
    (void)take_element(&fields, TAG_VERSION, &field); /* optional */
    bool found = take_element(&fields, TAG_INTEGER, &field);
    for (unsigned i = 0; found && i <= before_key; i++) {
        found = take_element(&fields, TAG_SEQUENCE, &field);
    }
    return found && screen_key(field);
}

/* Returns true if a SubjectPublicKeyInfo is cheap to parse. It goes by the shape of the parameters,
 * because more than one key type has a curve. */
static bool screen_key(struct slice info)
{
    struct slice algorithm;
    struct slice key;
    struct slice kind;
    struct slice parameters;
    if (!take_element(&info, TAG_SEQUENCE, &algorithm) ||
        !take_element(&info, TAG_BIT_STRING, &key) ||
        !take_element(&algorithm, TAG_OBJECT, &kind)) {
        return false;
    }
    if (algorithm.len == 0 || take_element(&algorithm, TAG_NULL, &parameters)) {
        return true;
    }
    if (take_element(&algorithm, TAG_OBJECT, &parameters)) {
        return slice_starts_with(key, slice_from(uncompressed, sizeof uncompressed));
    }
    return slice_equal(kind, slice_from(kind_dsa, sizeof kind_dsa)) ||
           slice_equal(kind, slice_from(kind_rsa_pss, sizeof kind_rsa_pss));
}

/* Consumes the next DER element and returns true if it has this tag and is complete. Otherwise
 * leaves *rest unchanged. */
static bool take_element(struct slice *rest, uint8_t tag, struct slice *out_content)
{
    if (rest->len < 2 || rest->base[0] != tag) {
        return false;
    }
    bool long_form = rest->base[1] >= LENGTH_LONG;
    size_t width = long_form ? rest->base[1] - LENGTH_LONG : 1;
    size_t head_len = long_form ? 2 : 1;
    struct slice behind = slice_from(rest->base + head_len, rest->len - head_len);
    if (width == 0 || width > 2 || !take_counted(&behind, width, out_content)) {
        return false;
    }
    *rest = behind;
    return true;
}

/* Consumes a big-endian length of `width` bytes and that many bytes after it. Returns false if
 * *rest is too short. */
static bool take_counted(struct slice *rest, size_t width, struct slice *out_content)
{
    if (rest->len < width) {
        return false;
    }
    size_t len = 0;
    for (size_t i = 0; i < width; i++) {
        len = len << 8 | rest->base[i];
    }
    if (len > rest->len - width) {
        return false;
    }
    *out_content = slice_from(rest->base + width, len);
    *rest = slice_from(rest->base + width + len, rest->len - width - len);
    return true;
}
