/* A token file is ASCII throughout, so UTF-16 of either byte order becomes ASCII when its zero
 * bytes are dropped. */
#include "client/net/token_file.h"

#include <string.h>

#define PREFIX_LEN (sizeof TOKEN_FILE_PREFIX - 1)
#define PEM_BEGIN  "-----BEGIN"

static bool begins_with(struct slice text, const char *prefix)
{
    return slice_starts_with(text, slice_text(prefix));
}

static bool begins_with_token(struct slice text)
{
    if (text.len < TOKEN_FILE_TOKEN_LEN || !begins_with(text, TOKEN_FILE_PREFIX)) {
        return false;
    }
    for (size_t at = PREFIX_LEN; at < TOKEN_FILE_TOKEN_LEN; at++) {
        if (text.base[at] == 0 || strchr("0123456789abcdefABCDEF", text.base[at]) == nullptr) {
            return false;
        }
    }
    return true;
}

static bool is_blank(uint8_t byte)
{
    return byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n';
}

static void narrow_utf16(struct buf *text)
{
    size_t len = 0;
    for (size_t at = 2; at < text->len; at++) {
        if (text->base[at] != 0) {
            text->base[len++] = text->base[at];
        }
    }
    memset(text->base + len, 0, text->len - len);
    text->len = len;
}

bool token_file_parse(struct buf *text, struct token_file *out_file)
{
    if (begins_with(buf_slice(text), "\xff\xfe") || begins_with(buf_slice(text), "\xfe\xff")) {
        narrow_utf16(text);
    }
    size_t at = begins_with(buf_slice(text), "\xef\xbb\xbf") ? 3 : 0;
    while (at < text->len && is_blank(text->base[at])) {
        at++;
    }
    size_t end = at + TOKEN_FILE_TOKEN_LEN;
    if (end > text->len || !begins_with_token(slice_from(text->base + at, text->len - at)) ||
        (end < text->len && !is_blank(text->base[end]))) {
        return false;
    }
    *out_file = (struct token_file){.token = slice_from(text->base + at, TOKEN_FILE_TOKEN_LEN)};
    const uint8_t *root = memmem(text->base + end, text->len - end, PEM_BEGIN, strlen(PEM_BEGIN));
    if (root != nullptr) {
        out_file->root = slice_from(root, text->len - (size_t)(root - text->base));
    }
    return true;
}

bool token_is_within(const char *text)
{
    for (const char *at = text; (at = strstr(at, TOKEN_FILE_PREFIX)) != nullptr; at++) {
        if (begins_with_token(slice_from(at, strnlen(at, TOKEN_FILE_TOKEN_LEN)))) {
            return true;
        }
    }
    return false;
}
