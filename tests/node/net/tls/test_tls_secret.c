/* TLS under a shared secret, between ends that have no certificates. */
#include "node/net/tls/session.h"
#include "tests/unit.h"

#define SECRET  "0123456789abcdef0123456789abcdef"
#define OTHER   "0123456789abcdef0123456789abcdee"
#define LEN_MAX (1u << 20)

enum { DIALLER, ACCEPTOR, END_COUNT };

struct pair {
    struct tls_session *ends[END_COUNT];
    enum status statuses[END_COUNT];
    struct buf said[END_COUNT]; /* all that each has put on the wire */
    struct buf heard;           /* in clear, by either */
    size_t passed_len[END_COUNT];
};

static void pass_bytes(struct pair *pair)
{
    for (unsigned turn = 0; turn < 6; turn++) {
        unsigned from = turn % END_COUNT;
        unsigned to = 1 - from;
        size_t passed_len = pair->passed_len[from];
        if (pair->said[from].len > passed_len && pair->statuses[to] == STATUS_OK) {
            pair->passed_len[from] = pair->said[from].len;
            pair->statuses[to] = tls_session_receive(
                pair->ends[to],
                slice_from(pair->said[from].base + passed_len, pair->said[from].len - passed_len),
                &pair->heard, &pair->said[to]);
        }
    }
}

/* NULL: that end has no secret. */
static void pair_greet(struct pair *pair, const char *dialler_secret, const char *acceptor_secret)
{
    const char *texts[END_COUNT] = {dialler_secret, acceptor_secret};
    struct tls *tls = tls_create_anonymous();
    *pair = (struct pair){0};
    buf_init(&pair->heard, LEN_MAX);
    for (unsigned i = 0; i < END_COUNT; i++) {
        pair->ends[i] = tls_session_create(tls, i == DIALLER);
        buf_init(&pair->said[i], LEN_MAX);
        if (texts[i] != nullptr) {
            struct tls_secret secret;
            tls_secret_derive(slice_text(texts[i]), &secret);
            tls_session_use_secret(pair->ends[i], &secret);
        }
    }
    tls_destroy(tls);
    tls_session_begin(pair->ends[DIALLER], &pair->said[DIALLER]);
    pass_bytes(pair);
}

static void pair_deinit(struct pair *pair)
{
    for (unsigned i = 0; i < END_COUNT; i++) {
        tls_session_destroy(pair->ends[i]);
        buf_deinit(&pair->said[i]);
    }
    buf_deinit(&pair->heard);
}

static void expect_no_session(const struct pair *pair)
{
    for (unsigned i = 0; i < END_COUNT; i++) {
        assert_false(tls_session_ready(pair->ends[i]));
        assert_false(tls_session_proves_secret(pair->ends[i]));
    }
}

UNIT(test_tls_secret__is_proved_by_both_and_never_sent)
{
    struct pair pair;
    pair_greet(&pair, SECRET, SECRET);
    tls_session_send(pair.ends[DIALLER], slice_text("question"), &pair.said[DIALLER]);
    pass_bytes(&pair);
    assert_true(slice_equal(buf_slice(&pair.heard), slice_text("question")));
    struct tls_secret secret;
    tls_secret_derive(slice_text(SECRET), &secret);
    for (unsigned i = 0; i < END_COUNT; i++) {
        const struct buf *said = &pair.said[i];
        assert_true(tls_session_proves_secret(pair.ends[i]));
        assert_int_equal(tls_session_peer_id(pair.ends[i]), 0);
        assert_null(memmem(said->base, said->len, SECRET, sizeof SECRET - 1));
        assert_null(memmem(said->base, said->len, secret.key, sizeof secret.key));
        assert_null(memmem(said->base, said->len, "question", 8));
    }
    pair_deinit(&pair);
}

UNIT(test_tls_secret__another_one_is_refused)
{
    struct pair pair;
    pair_greet(&pair, OTHER, SECRET);
    expect_no_session(&pair);
    assert_int_equal(pair.statuses[DIALLER], STATUS_DENIED);
    pair_deinit(&pair);
}

UNIT(test_tls_secret__a_dialler_without_one_hears_nothing)
{
    struct pair pair;
    pair_greet(&pair, nullptr, SECRET);
    expect_no_session(&pair);
    assert_int_not_equal(pair.statuses[ACCEPTOR], STATUS_OK);
    assert_int_equal(pair.said[ACCEPTOR].len, 0);
    pair_deinit(&pair);
}
