/* Password files as people save them, and those that hold no password. */
#include "node/config/password.h"
#include "tests/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BYTES(text) slice_from(text, sizeof(text) - 1)

static enum status read_saved(struct slice file, struct password *out_password, char *out_why)
{
    char path[] = "/tmp/tenure-password-XXXXXX";
    int fd = mkstemp(path);
    assert_int_equal(write(fd, file.base, file.len), file.len);
    assert_int_equal(close(fd), 0);
    enum status st = password_read(path, out_password, out_why);
    assert_int_equal(unlink(path), 0);
    return st;
}

UNIT(test_password__line_ends_marks_and_encodings_are_no_part_of_it)
{
    const struct slice files[] = {
        BYTES("p \xc3\xa4"),
        BYTES("p \xc3\xa4\n"),
        BYTES("\xef\xbb\xbf  p \xc3\xa4 \r\n\r\n"),
        BYTES("\xff\xfep\0 \0\xe4\0\r\0\n\0"),
    };
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        struct password password;
        char why[PASSWORD_WHY_LEN];
        assert_int_equal(read_saved(files[i], &password, why), STATUS_OK);
        assert_true(password_matches(&password, BYTES("p \xc3\xa4")));
        assert_false(password_matches(&password, BYTES("p \xc3")));
        assert_false(password_matches(&password, BYTES("p \xc3\xa4\0")));
    }
}

UNIT(test_password__matches_with_and_without_its_quotes)
{
    struct password password;
    char why[PASSWORD_WHY_LEN];
    assert_int_equal(read_saved(BYTES("\"p w\" \r\n"), &password, why), STATUS_OK);
    assert_true(password_matches(&password, BYTES("p w")));
    assert_true(password_matches(&password, BYTES("\"p w\"")));
    assert_false(password_matches(&password, BYTES("\"p w")));
    assert_false(password_matches(&password, BYTES("p w\0\0")));

    assert_int_equal(read_saved(BYTES("'p\""), &password, why), STATUS_OK);
    assert_true(password_matches(&password, BYTES("'p\"")));
    assert_false(password_matches(&password, BYTES("p")));

    assert_int_equal(read_saved(BYTES("''"), &password, why), STATUS_OK);
    assert_int_not_equal(password.len, 0); /* the port stays guarded */
    assert_true(password_matches(&password, BYTES("''")));
    assert_false(password_matches(&password, BYTES("")));
}

static void expect_refused(struct slice file, const char *words)
{
    struct password password;
    char why[PASSWORD_WHY_LEN];
    assert_int_equal(read_saved(file, &password, why), STATUS_INVALID);
    assert_non_null(strstr(why, words));
    assert_null(strstr(why, "secret"));
}

UNIT(test_password__a_file_without_one_is_refused_and_not_quoted)
{
    expect_refused(BYTES(""), "empty");
    expect_refused(BYTES(" \r\n"), "empty");
    expect_refused(BYTES("secret\nsecret\n"), "one line");
    expect_refused(BYTES("secret\xff"), "UTF-8");
    struct password password;
    char why[PASSWORD_WHY_LEN];
    assert_int_equal(password_read("/", &password, why), STATUS_INVALID);
    assert_string_equal(why, "password file /: not a regular file");
}

UNIT(test_password__has_at_most_512_bytes)
{
    char text[5000];
    memset(text, 'a', sizeof text);
    struct password password;
    char why[PASSWORD_WHY_LEN];
    assert_int_equal(read_saved(slice_from(text, 512), &password, why), STATUS_OK);
    assert_true(password_matches(&password, slice_from(text, 512)));
    assert_false(password_matches(&password, slice_from(text, 513)));
    expect_refused(slice_from(text, 513), "longer");
    expect_refused(slice_from(text, sizeof text), "longer");
}

UNIT(test_password__nothing_matches_where_there_is_none)
{
    assert_false(password_matches(&(struct password){0}, BYTES("")));
    assert_false(password_matches(&(struct password){0}, BYTES("\0")));
}
