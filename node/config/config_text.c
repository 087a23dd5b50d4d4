/* Finds join tokens in text by their prefix or their looks. */
#include "node/config/config_text.h"

#include <string.h>

#include "node/config/config.h"

#define TOKEN_START_LEN (sizeof CONFIG_TOKEN_START - 1)

/* The number of characters in a join token between its prefix and its secret part. */
#define PUBLIC_LEN 64u

/* The shortest word that is hidden in messages as a possible piece of a join token. Any suffix of a
 * token that includes part of its secret is longer than this. */
#define PIECE_LEN_MIN 20u

#define HIDDEN "[hidden]"

static_assert(sizeof HIDDEN <= PIECE_LEN_MIN, "a message never grows");

static size_t word_len(struct slice text);
static bool looks_random(struct slice word);

static bool begins_token(struct slice text)
{
    return slice_starts_with(text, slice_text(CONFIG_TOKEN_START "1-")) ||
           slice_starts_with(text, slice_text(CONFIG_TOKEN_START "e1-"));
}

bool config_text_has_token(struct slice text)
{
    for (size_t at = 0; at < text.len; at++) {
        struct slice rest = slice_from(text.base + at, text.len - at);
        if (begins_token(rest) && word_len(rest) > TOKEN_START_LEN + PUBLIC_LEN) {
            return true;
        }
    }
    return false;
}

/* Hides join tokens in `message` by hiding every word that looks like base64 of random bytes. That
 * also catches a token with a damaged prefix, or one split by a line break. A word next to a slash
 * is kept unless it has a token's prefix, since it is probably part of a path that the user needs
 * to see. */
void config_text_redact(char *message)
{
    for (char *at = message; *at != '\0';) {
        struct slice word = slice_from(at, word_len(slice_text(at)));
        bool in_path = (at > message && at[-1] == '/') || at[word.len] == '/';
        bool prefixed =
            memmem(at, word.len, CONFIG_TOKEN_START "1-", TOKEN_START_LEN + 2) != nullptr ||
            memmem(at, word.len, CONFIG_TOKEN_START "e1-", TOKEN_START_LEN + 3) != nullptr;
        if (!looks_random(word) || (in_path && !prefixed)) {
            at += word.len > 0 ? word.len : 1;
            continue;
        }
        size_t len = sizeof HIDDEN - 1;
        memmove(at + len, at + word.len, strlen(at + word.len) + 1);
        memcpy(at, HIDDEN, len);
        at += len;
    }
}

/* Returns the number of base64url characters at the start of `text`. */
static size_t word_len(struct slice text)
{
    size_t len = 0;
    for (; len < text.len; len++) {
        uint8_t byte = text.base[len];
        bool letter = (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z');
        if (!letter && (byte < '0' || byte > '9') && byte != '-' && byte != '_') {
            break;
        }
    }
    return len;
}

static bool looks_random(struct slice word)
{
    bool lower = false;
    bool upper = false;
    for (size_t i = 0; i < word.len; i++) {
        lower = lower || (word.base[i] >= 'a' && word.base[i] <= 'z');
        upper = upper || (word.base[i] >= 'A' && word.base[i] <= 'Z');
    }
    return word.len >= PIECE_LEN_MIN && lower && upper;
}
