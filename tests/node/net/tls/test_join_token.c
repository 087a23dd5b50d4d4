/* Join tokens: copied by people, so that every slip is told apart from a token. */
#include "node/net/tls/join_token.h"
#include "tests/unit.h"

static struct join_token token_of(const char *addresses)
{
    struct join_token token = {.cluster_id = {1, 2}, .fingerprint = {3}};
    join_token_draw_secret(token.secret);
    memcpy(token.addresses, addresses, strlen(addresses));
    return token;
}

static struct buf text_of(const struct join_token *token)
{
    struct buf text;
    buf_init(&text, JOIN_TOKEN_TEXT_LEN_MAX);
    join_token_write(token, &text);
    assert_false(buf_overflown(&text));
    return text;
}

UNIT(test_join_token__comes_back_as_it_was)
{
    char longest[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1] = {0};
    memset(longest, '1', JOIN_TOKEN_ADDRESSES_LEN_MAX);
    const char *addresses[] = {"10.0.0.1:7420", "[::1]:1,10.0.0.2:65535", "1", longest};
    for (unsigned i = 0; i < 4; i++) {
        struct join_token token = token_of(addresses[i]);
        token.ephemeral = i % 2 == 1;
        struct buf text = text_of(&token);
        struct join_token read = {0};
        struct certificate_why why;
        assert_int_equal(join_token_read(buf_slice(&text), &read, &why), STATUS_OK);
        assert_memory_equal(&read, &token, sizeof token);
        struct buf copied; /* with what the clipboard brings along */
        buf_init(&copied, 2 * JOIN_TOKEN_TEXT_LEN_MAX);
        buf_append(&copied, " \n\t", 3);
        buf_append(&copied, text.base, text.len);
        buf_append(&copied, "\r\n", 2);
        assert_int_equal(join_token_read(buf_slice(&copied), &read, &why), STATUS_OK);
        buf_deinit(&copied);
        buf_deinit(&text);
    }
}

static void expect_refused(struct slice text, enum status status, const char *words)
{
    struct join_token read;
    struct certificate_why why;
    assert_int_equal(join_token_read(text, &read, &why), status);
    if (strstr(why.text, words) == nullptr) {
        fail_msg("\"%s\" does not say \"%s\"", why.text, words);
    }
}

/* Every letter changed into each other one, every letter lost, every two that change places. */
UNIT(test_join_token__every_slip_is_noticed)
{
    static const char letters[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    struct join_token token = token_of("10.0.0.1:7420");
    struct buf text = text_of(&token);
    size_t from = strlen("tenure-join-1-");
    uint8_t changed[JOIN_TOKEN_TEXT_LEN_MAX];
    for (size_t at = from; at < text.len; at++) {
        for (size_t i = 0; i < sizeof letters - 1; i++) {
            memcpy(changed, text.base, text.len);
            changed[at] = (uint8_t)letters[i];
            if (changed[at] != text.base[at]) {
                expect_refused(slice_from(changed, text.len), STATUS_MALFORMED, "incomplete");
            }
        }
        memcpy(changed, text.base, at);
        memcpy(changed + at, text.base + at + 1, text.len - at - 1);
        expect_refused(slice_from(changed, text.len - 1), STATUS_MALFORMED, "incomplete");
        memcpy(changed, text.base, text.len);
        if (at > from && changed[at] != changed[at - 1]) {
            changed[at] = text.base[at - 1];
            changed[at - 1] = text.base[at];
            expect_refused(slice_from(changed, text.len), STATUS_MALFORMED, "incomplete");
        }
    }
    buf_deinit(&text);
}

UNIT(test_join_token__others_are_refused_with_a_reason)
{
    expect_refused(slice_text(""), STATUS_MALFORMED, "begins with tenure-join-");
    expect_refused(slice_text("SWMTKN-1-3pu6hszjas19xyp7ghgosyx9k8atbfcr8p2is99znpy26u2lkl"),
                   STATUS_MALFORMED, "begins with tenure-join-");
    expect_refused(slice_text("tenure-join-2-AAAA"), STATUS_INCOMPATIBLE, "version");
    expect_refused(slice_text("tenure-join-1-"), STATUS_MALFORMED, "incomplete");
    expect_refused(slice_text("tenure-join-1-AAAA===="), STATUS_MALFORMED, "incomplete");
    struct join_token strange = token_of("10.0.0.1:7420 10.0.0.2:7420");
    struct buf text = text_of(&strange);
    expect_refused(buf_slice(&text), STATUS_MALFORMED, "addresses");
    buf_deinit(&text);
    static uint8_t endless[100000];
    memset(endless, 'A', sizeof endless);
    memcpy(endless, "tenure-join-1-", 14);
    expect_refused(slice_from(endless, sizeof endless), STATUS_MALFORMED, "incomplete");
}

/* What the cluster keeps must be the same on all its nodes, and of no help to find the secret. */
UNIT(test_join_token__hash_is_sha256)
{
    static const uint8_t secret[JOIN_TOKEN_SECRET_LEN + 1] = "0123456789abcdef";
    static const uint8_t expected[] = {0x9f, 0x9f, 0x51, 0x11, 0xf7, 0xb2, 0x7a, 0x78};
    uint8_t hash[JOIN_TOKEN_HASH_LEN];
    join_token_hash(secret, hash);
    assert_memory_equal(hash, expected, sizeof expected);
}
