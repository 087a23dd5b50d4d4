/* Trims and unquotes secrets. */
#include "client/config/config_secret.h"

#include <string.h>

#include "client/config/config_file.h"
#include "fsm/base/check.h"

struct slice config_text_trim(struct slice text)
{
    static const char *const spaces[] = {" ",        "\t",           "\r",    "\n",
                                         "\xc2\xa0", "\xe2\x80\x8b", BOM_UTF8};
    for (size_t before = SIZE_MAX; text.len < before;) {
        before = text.len;
        for (size_t i = 0; i < sizeof spaces / sizeof spaces[0]; i++) {
            struct slice space = slice_text(spaces[i]);
            if (slice_starts_with(text, space)) {
                text = slice_from(text.base + space.len, text.len - space.len);
            }
            if (text.len >= space.len &&
                memcmp(text.base + text.len - space.len, space.base, space.len) == 0) {
                text.len -= space.len;
            }
        }
    }
    return text;
}

struct slice config_text_unquote(struct slice text)
{
    static const char *const pairs[][2] = {
        {"\"", "\""},
        {"'", "'"},
        {"`", "`"},
        {"\xe2\x80\x9c", "\xe2\x80\x9d"},
        {"\xe2\x80\x98", "\xe2\x80\x99"},
    };
    text = config_text_trim(text);
    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        size_t len = strlen(pairs[i][0]);
        if (text.len >= 2 * len && memcmp(text.base, pairs[i][0], len) == 0 &&
            memcmp(text.base + text.len - len, pairs[i][1], len) == 0) {
            return config_text_trim(slice_from(text.base + len, text.len - 2 * len));
        }
    }
    return text;
}

void config_secret_init(struct config_secret *secret, struct slice file)
{
    buf_init(&secret->text, 2 * file.len + 1);
    /* Reserve the full size, since a growing buffer would leave copies of the secret behind. */
    CHECK(buf_reserve(&secret->text, secret->text.len_max) != nullptr);
    config_file_decode(file, &secret->text);
    secret->quoted = config_text_trim(buf_slice(&secret->text));
    secret->value = config_text_unquote(secret->quoted);
}

void config_secret_deinit(struct config_secret *secret)
{
    explicit_bzero(secret->text.base, secret->text.len);
    buf_deinit(&secret->text);
}
