/* Which keys OpenSSL gets to see, on certificates that have nothing but the way to their key. */
#include "node/net/tls/key_screen.h"

#include "tests/node/net/tls/tls_people.h"
#include "tests/unit.h"

#define BYTES(text) slice_from(text, sizeof(text) - 1)
#define EC          "\x06\x07\x2a\x86\x48\xce\x3d\x02\x01"
#define SM2         "\x06\x08\x2a\x81\x1c\xcf\x55\x01\x82\x2d"
#define PKCS1       "\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01"
#define P384        "\x06\x05\x2b\x81\x04\x00\x22"
#define POINT       "\x03\x02\x00\x04"
#define GOOD        "\x30\x10" EC P384 POINT

/* So many certificates with that content of a SubjectPublicKeyInfo. */
static struct buf chain_of(struct slice info, unsigned count)
{
    uint8_t len = (uint8_t)info.len;
    const uint8_t head[] = {0x30, (uint8_t)(len + 15), 0x30, (uint8_t)(len + 13), 2, 1, 1,
                            0x30, 0, 0x30, 0, 0x30, 0, 0x30, 0, 0x30, len};
    struct buf der;
    buf_init(&der, 128);
    buf_append(&der, head, sizeof head);
    buf_append(&der, info.base, info.len);
    struct buf chain = people_chain(buf_slice(&der), count);
    buf_deinit(&der);
    return chain;
}

static bool passes(struct slice info, unsigned count)
{
    struct buf chain = chain_of(info, count);
    bool passed = key_screen_chain(buf_slice(&chain));
    buf_deinit(&chain);
    return passed;
}

UNIT(test_key_screen__usual_keys_pass)
{
    assert_true(passes(BYTES(GOOD), 1));
    assert_true(passes(BYTES("\x30\x05\x06\x03\x2b\x65\x70\x03\x00"), 1)); /* Ed25519 */
    assert_true(passes(BYTES("\x30\x0d" PKCS1 "\x01\x05\x00\x03\x00"), 1)); /* RSA */
    assert_true(passes(BYTES("\x30\x0d" PKCS1 "\x0a\x30\x00\x03\x00"), 1)); /* RSA-PSS */
}

UNIT(test_key_screen__curves_are_named_and_points_uncompressed_X7)
{
    assert_false(passes(BYTES("\x30\x0b" EC "\x30\x00" POINT), 1));
    assert_false(passes(BYTES("\x30\x0c" SM2 "\x30\x00" POINT), 1));
    assert_false(passes(BYTES("\x30\x10" EC P384 "\x03\x02\x00\x02"), 1));
}

UNIT(test_key_screen__other_spellings_do_not_pass)
{
    assert_false(passes(BYTES("\x30\x80" EC P384 "\x00\x00" POINT), 1)); /* indefinite */
    assert_false(passes(BYTES("\x30\x0b" EC "\x05\x80" POINT), 1));      /* which is not 0 */
    assert_false(passes(BYTES("\x30\x0c" EC "\x3f\x10\x00" POINT), 1));  /* a long tag */
    assert_false(passes(BYTES("\x30\x10" EC P384 "\x23\x04" POINT), 1)); /* in pieces */
}

UNIT(test_key_screen__a_chain_is_whole_and_bounded)
{
    assert_true(passes(BYTES(GOOD), 0)); /* a newcomer's */
    assert_true(passes(BYTES(GOOD), KEY_SCREEN_CHAIN_MAX));
    assert_false(passes(BYTES(GOOD), KEY_SCREEN_CHAIN_MAX + 1));
    struct buf chain = chain_of(BYTES(GOOD), 2);
    for (size_t len = 0; len < chain.len; len++) {
        assert_false(key_screen_chain(slice_from(chain.base, len)));
    }
    buf_deinit(&chain);
}
