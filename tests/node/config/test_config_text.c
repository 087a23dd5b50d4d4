/* Text as editors save it: encodings, line ends, white space, and tokens in messages. */
#include "client/config/config_file.h"
#include "client/config/config_secret.h"
#include "node/config/config_text.h"
#include "tests/unit.h"

#include <stdio.h>

#define BYTES(text) slice_from(text, sizeof(text) - 1)

static void expect_decoded(struct slice file, struct slice expected)
{
    struct buf out;
    buf_init(&out, 2 * file.len + 1);
    config_file_decode(file, &out);
    assert_false(buf_overflown(&out));
    assert_true(slice_equal(buf_slice(&out), expected));
    buf_deinit(&out);
}

static void expect_redacted(const char *message, const char *expected)
{
    char text[256];
    (void)snprintf(text, sizeof text, "%s", message);
    config_text_redact(text);
    assert_string_equal(text, expected);
}

UNIT(test_config_text__line_ends_become_lf)
{
    expect_decoded(BYTES("x\r\ny\rz\n\r\r\n"), BYTES("x\ny\nz\n\n\n"));
    expect_decoded(BYTES("x\x1ay\x1a"), BYTES("x\x1ay"));
    expect_decoded(BYTES(""), BYTES(""));
}

UNIT(test_config_text__only_a_leading_byte_order_mark_is_dropped)
{
    expect_decoded(BYTES("\xef\xbb\xbfx\xef\xbb\xbf"), BYTES("x\xef\xbb\xbf"));
    expect_decoded(BYTES("\xff\xfex\0\xff\xfe"), BYTES("x\xef\xbb\xbf"));
    expect_decoded(BYTES("\xfe\xff"), BYTES(""));
}

UNIT(test_config_text__utf16_becomes_utf8)
{
    const struct slice utf8 = BYTES("x\xc3\xa4\xe2\x82\xac\xf0\x9f\x94\x92");
    expect_decoded(BYTES("x\0\xe4\0\xac\x20\x3d\xd8\x12\xdd"), utf8);
    expect_decoded(BYTES("\0x\0\xe4\x20\xac\xd8\x3d\xdd\x12"), utf8);
}

UNIT(test_config_text__broken_utf16_becomes_nul)
{
    expect_decoded(BYTES("\xff\xfex\0y"), BYTES("x\0"));
    expect_decoded(BYTES("\xff\xfe\x3d\xd8"), BYTES("\0"));
    expect_decoded(BYTES("\xff\xfe\x3d\xd8x\0y\0"), BYTES("\0y"));
    expect_decoded(BYTES("\xff\xfe\x12\xddx\0"), BYTES("\0x"));
}

UNIT(test_config_text__trim_keeps_the_inside)
{
    assert_true(
        slice_equal(config_text_trim(BYTES("\xc2\xa0 \tx y\xe2\x80\x8b\r\n")), BYTES("x y")));
    assert_int_equal(config_text_trim(BYTES(" \n ")).len, 0);
}

UNIT(test_config_text__redact_hides_pieces_of_tokens_and_keeps_paths)
{
    expect_redacted("x=tenure-join-1-AbCdEfGh: no", "x=[hidden]: no");
    expect_redacted("/etc/tenure-join-1-AbCdEfGh", "/etc/[hidden]");
    expect_redacted("Ab345678901234567890 Ab34567890123456789", "[hidden] Ab34567890123456789");
    expect_redacted("/srv/MyRatherLongFolderName/x", "/srv/MyRatherLongFolderName/x");
    expect_redacted("--insecure-socket-folder: given twice",
                    "--insecure-socket-folder: given twice");
}
