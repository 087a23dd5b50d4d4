/* Two ends in one process: who gets through, what both are told, and what a stranger costs. */
#include "node/net/tls/session.h"

#include <openssl/ssl.h>
#include <stdlib.h>

#include "tests/node/net/tls/tls_people.h"
#include "tests/unit.h"

#define PLAIN_LEN_MAX (4u << 20)
#define DAY_S         (24ull * 3600)

/* One end of a connection, and what it has for the other. */
struct end {
    struct tls_session *session;
    struct buf out;
    struct buf heard;
    enum status status; /* of the last bytes that it was given */
};

struct bench {
    struct papers authority;
    struct papers five;
    struct papers six;
    struct end dialler;
    struct end listener;
};

static void bench_init(struct bench *bench)
{
    memset(bench, 0, sizeof *bench);
    bench->authority = people_found(people_cluster);
    bench->five = people_admit(&bench->authority, people_cluster, 5, people_now_s());
    bench->six = people_admit(&bench->authority, people_cluster, 6, people_now_s());
}

static void bench_deinit(struct bench *bench)
{
    people_free(&bench->authority);
    people_free(&bench->five);
    people_free(&bench->six);
}

static struct tls_options options_of(const struct papers *node, const struct papers *authority)
{
    struct tls_options options = {
        .key = buf_slice(&node->key),
        .certificate = buf_slice(&node->certificate),
        .ca_certs = buf_slice(&authority->certificate),
    };
    memcpy(options.cluster_id, people_cluster, CLUSTER_ID_LEN);
    return options;
}

static void end_open(struct end *end, const struct tls_options *options, bool dialled)
{
    struct certificate_why why;
    struct tls *tls = tls_create(options, &why);
    if (tls == nullptr) {
        fail_msg("%s", why.text);
    }
    end->session = tls_session_create(tls, dialled);
    tls_destroy(tls); /* the session goes on */
    end->status = STATUS_OK;
    buf_init(&end->out, PLAIN_LEN_MAX * 2);
    buf_init(&end->heard, PLAIN_LEN_MAX * 2);
    if (dialled) {
        tls_session_begin(end->session, &end->out);
    }
}

static void end_close(struct end *end)
{
    tls_session_destroy(end->session);
    buf_deinit(&end->out);
    buf_deinit(&end->heard);
}

/* Carry what `from` has to `to`, in pieces. False: there was nothing, or nobody listens. */
static bool carry(struct end *from, struct end *to, size_t piece_len)
{
    bool moved = false;
    for (size_t at = 0; at < from->out.len && to->status == STATUS_OK; at += piece_len) {
        size_t len = from->out.len - at < piece_len ? from->out.len - at : piece_len;
        to->status = tls_session_receive(to->session, slice_from(from->out.base + at, len),
                                         &to->heard, &to->out);
        moved = true;
    }
    buf_clear(&from->out);
    return moved;
}

static void talk(struct bench *bench, size_t piece_len)
{
    bool moved = true;
    while (moved) {
        moved = carry(&bench->dialler, &bench->listener, piece_len);
        moved = carry(&bench->listener, &bench->dialler, piece_len) || moved;
    }
}

static void meet(struct bench *bench, const struct tls_options *dialler,
                 const struct tls_options *listener)
{
    end_open(&bench->dialler, dialler, true);
    end_open(&bench->listener, listener, false);
    talk(bench, 1u << 20);
}

static void part(struct bench *bench)
{
    end_close(&bench->dialler);
    end_close(&bench->listener);
}

static void say(struct end *end, const void *bytes, size_t len)
{
    size_t before = end->out.len;
    tls_session_send(end->session, slice_from(bytes, len), &end->out);
    assert_true(end->out.len - before <= TLS_CIPHERTEXT_LEN_MAX(len));
}

UNIT(test_tls_session__two_nodes_of_a_cluster_know_each_other)
{
    static const size_t pieces[] = {1, 7, 1u << 20};
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    for (size_t i = 0; i < sizeof pieces / sizeof pieces[0]; i++) {
        end_open(&bench.dialler, &five, true);
        end_open(&bench.listener, &six, false);
        assert_false(tls_session_ready(bench.dialler.session));
        assert_int_equal(tls_session_peer_id(bench.dialler.session), 0);
        talk(&bench, pieces[i]);
        assert_true(tls_session_ready(bench.dialler.session));
        assert_int_equal(tls_session_peer_id(bench.dialler.session), 6);
        assert_int_equal(tls_session_peer_id(bench.listener.session), 5);
        say(&bench.dialler, "hello", 5);
        say(&bench.dialler, " you", 4);
        say(&bench.listener, "yes", 3);
        talk(&bench, pieces[i]);
        assert_true(slice_equal(buf_slice(&bench.listener.heard), slice_text("hello you")));
        assert_true(slice_equal(buf_slice(&bench.dialler.heard), slice_text("yes")));
        part(&bench);
    }
    bench_deinit(&bench);
}

UNIT(test_tls_session__long_messages_arrive)
{
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    meet(&bench, &five, &six);
    uint8_t *message = malloc(PLAIN_LEN_MAX);
    for (size_t at = 0; at < PLAIN_LEN_MAX; at++) {
        message[at] = (uint8_t)(at * 2654435761u >> 13);
    }
    say(&bench.listener, message, PLAIN_LEN_MAX);
    talk(&bench, 65536);
    assert_true(slice_equal(buf_slice(&bench.dialler.heard), slice_from(message, PLAIN_LEN_MAX)));
    free(message);
    part(&bench);
    bench_deinit(&bench);
}

/* No further bytes may come for a long time, so a complete record must never stay unread. */
UNIT(test_tls_session__each_record_is_heard_with_its_last_byte)
{
    enum { RECORD_COUNT = 3, TEXT_LEN = 5 };
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    meet(&bench, &five, &six);
    struct end *from = &bench.listener;
    struct end *to = &bench.dialler;
    for (size_t piece_len = 1; piece_len <= 100; piece_len++) {
        for (int i = 0; i < RECORD_COUNT; i++) {
            say(from, "hello", TEXT_LEN);
        }
        size_t record_len = from->out.len / RECORD_COUNT;
        for (size_t at = 0; at < from->out.len; at += piece_len) {
            size_t len = from->out.len - at < piece_len ? from->out.len - at : piece_len;
            assert_int_equal(tls_session_receive(to->session, slice_from(from->out.base + at, len),
                                                 &to->heard, &to->out),
                             STATUS_OK);
            assert_int_equal(to->heard.len, (at + len) / record_len * TEXT_LEN);
        }
        buf_clear(&from->out);
        buf_clear(&to->heard);
    }
    part(&bench);
    bench_deinit(&bench);
}

/* Both ends stop, and each can say why. */
static void expect_refusal(struct bench *bench, const struct tls_options *dialler,
                           const struct tls_options *listener, const char *dialler_says,
                           const char *listener_says)
{
    meet(bench, dialler, listener);
    const char *said[] = {tls_session_why(bench->dialler.session),
                          tls_session_why(bench->listener.session)};
    if (strstr(said[0], dialler_says) == nullptr || strstr(said[1], listener_says) == nullptr) {
        fail_msg("dialler: %s; listener: %s", said[0], said[1]);
    }
    assert_int_equal(bench->dialler.status, STATUS_DENIED);
    assert_int_equal(bench->listener.status, STATUS_DENIED);
    assert_false(tls_session_ready(bench->dialler.session));
    assert_false(tls_session_ready(bench->listener.session));
    assert_int_equal(bench->dialler.heard.len + bench->listener.heard.len, 0);
    part(bench);
}

UNIT(test_tls_session__bad_certificates_are_refused_both_ways_X6)
{
    struct bench bench;
    bench_init(&bench);
    uint64_t now_s = people_now_s();
    struct papers stranger = people_found(people_cluster);
    struct papers bad[] = {
        people_admit(&bench.authority, people_cluster, 7, now_s - 31 * DAY_S),
        people_admit(&bench.authority, people_cluster, 7, now_s + 7 * DAY_S),
        people_admit(&stranger, people_cluster, 7, now_s),
    };
    static const char *const words[][2] = {
        {"has expired", "certificate expired"},
        {"not yet valid", "refused by the other end"},
        {"must join again", "unknown ca"},
    };
    struct tls_options good = options_of(&bench.five, &bench.authority);
    for (size_t i = 0; i < 3; i++) {
        struct tls_options options = options_of(&bad[i], i == 2 ? &stranger : &bench.authority);
        /* The stranger does not even believe us, and says so first. */
        struct buf both;
        buf_init(&both, CERTIFICATE_TEXT_LEN_MAX);
        buf_append(&both, stranger.certificate.base, stranger.certificate.len);
        buf_append(&both, bench.authority.certificate.base, bench.authority.certificate.len);
        options.ca_certs = buf_slice(&both);
        expect_refusal(&bench, &good, &options, words[i][0], words[i][1]);
        expect_refusal(&bench, &options, &good, words[i][1], words[i][0]);
        buf_deinit(&both);
        people_free(&bad[i]);
    }
    people_free(&stranger);
    bench_deinit(&bench);
}

static uint64_t told_s(void *ctx)
{
    return *(const uint64_t *)ctx;
}

/* T3: an end whose machine shows a wrong time is told the right one, or that nobody knows it. */
UNIT(test_tls_session__the_owner_says_by_which_time_others_are_judged)
{
    struct bench bench;
    bench_init(&bench);
    uint64_t made_s = people_now_s() + 365 * DAY_S; /* the authority is there by then */
    struct papers later = people_admit(&bench.authority, people_cluster, 7, made_s);
    uint64_t time_s = made_s + DAY_S;
    struct tls_options theirs = options_of(&later, &bench.authority);
    struct tls_options ours = options_of(&bench.six, &bench.authority);
    ours.now_s = told_s;
    ours.now_ctx = &time_s;
    for (unsigned i = 0; i < 2; i++) {
        meet(&bench, &theirs, &ours);
        assert_int_equal(tls_session_peer_id(bench.listener.session), 7);
        part(&bench);
        time_s = 0;
    }
    time_s = made_s + CERTIFICATE_LIFETIME_S + 1;
    expect_refusal(&bench, &theirs, &ours, "certificate expired", "has expired");
    people_free(&later);
    bench_deinit(&bench);
}

UNIT(test_tls_session__another_cluster_is_refused_although_its_authority_is_ours)
{
    struct bench bench;
    bench_init(&bench);
    struct papers other = people_admit(&bench.authority, people_other_cluster, 5, people_now_s());
    struct tls_options ours = options_of(&bench.six, &bench.authority);
    struct tls_options theirs = options_of(&other, &bench.authority);
    struct certificate_why why;
    assert_null(tls_create(&theirs, &why));
    assert_non_null(strstr(why.text, "this cluster"));
    memcpy(theirs.cluster_id, people_other_cluster, CLUSTER_ID_LEN);
    expect_refusal(&bench, &ours, &theirs, "for another cluster", "refused by the other end");
    /* A listener is judged first, whoever dials. */
    expect_refusal(&bench, &theirs, &ours, "for another cluster", "refused by the other end");
    people_free(&other);
    bench_deinit(&bench);
}

UNIT(test_tls_session__keys_that_do_not_fit_make_none)
{
    struct bench bench;
    bench_init(&bench);
    struct certificate_why why;
    struct tls_options options = options_of(&bench.five, &bench.authority);
    options.key = buf_slice(&bench.six.key);
    assert_null(tls_create(&options, &why));
    assert_non_null(strstr(why.text, "does not match its certificate"));
    options = options_of(&bench.five, &bench.six);
    assert_null(tls_create(&options, &why));
    assert_non_null(strstr(why.text, "not signed by a trusted CA"));
    options = options_of(&bench.five, &bench.authority);
    options.ca_certs = slice_text("nothing");
    assert_null(tls_create(&options, &why));
    /* One that can't be read is not passed over: its nodes would be refused without a word. */
    struct buf two;
    buf_init(&two, CERTIFICATE_TEXT_LEN_MAX);
    buf_append(&two, bench.authority.certificate.base, bench.authority.certificate.len);
    buf_append(&two, bench.authority.certificate.base, bench.authority.certificate.len / 2);
    options.ca_certs = buf_slice(&two);
    assert_null(tls_create(&options, &why));
    assert_non_null(strstr(why.text, "can't be read"));
    buf_deinit(&two);
    bench_deinit(&bench);
}

/* Who joins knows the fingerprint from its token, and nobody knows it. */
UNIT(test_tls_session__newcomer_finds_its_cluster_by_a_fingerprint)
{
    struct bench bench;
    bench_init(&bench);
    uint8_t fingerprint[CERTIFICATE_FINGERPRINT_LEN];
    assert_int_equal(certificate_fingerprint(buf_slice(&bench.authority.certificate), fingerprint),
                     STATUS_OK);
    struct tls_options newcomer = {.fingerprint = fingerprint};
    memcpy(newcomer.cluster_id, people_cluster, CLUSTER_ID_LEN);
    struct tls_options member = options_of(&bench.six, &bench.authority);
    meet(&bench, &newcomer, &member);
    assert_true(tls_session_ready(bench.dialler.session));
    assert_true(tls_session_ready(bench.listener.session));
    assert_int_equal(tls_session_peer_id(bench.dialler.session), 6);
    assert_int_equal(tls_session_peer_id(bench.listener.session), 0);
    part(&bench);
    fingerprint[31] ^= 1;
    expect_refusal(&bench, &newcomer, &member, "get a new token", "unknown ca");
    bench_deinit(&bench);
}

/* A member of the same cluster without the anchor, or with another, cannot pass for one with it. */
UNIT(test_tls_session__newcomer_finds_its_cluster_by_the_anchor)
{
    struct bench bench;
    bench_init(&bench);
    struct papers earlier = people_found(people_cluster);
    uint8_t secret[ANCHOR_LEN];
    uint8_t anchor[ANCHOR_LEN];
    assert_true(anchor_derive(buf_slice(&earlier.key), secret));
    assert_true(anchor_public_key(secret, anchor));
    struct tls_options newcomer = {.anchor = anchor};
    memcpy(newcomer.cluster_id, people_cluster, CLUSTER_ID_LEN);
    struct tls_options member = options_of(&bench.six, &bench.authority);
    expect_refusal(&bench, &newcomer, &member, "does not know this join token", "unknown ca");
    member.anchor_secret = secret;
    struct tls_options others[] = {newcomer, options_of(&bench.five, &bench.authority)};
    for (size_t i = 0; i < 2; i++) {
        meet(&bench, &others[i], &member);
        assert_int_equal(tls_session_peer_id(bench.dialler.session), 6);
        part(&bench);
    }
    assert_true(anchor_derive(buf_slice(&bench.authority.key), secret));
    expect_refusal(&bench, &newcomer, &member, "does not know this join token", "unknown ca");
    people_free(&earlier);
    bench_deinit(&bench);
}

/* U5: while an authority is replaced both count, and what is under way goes on. */
UNIT(test_tls_session__two_authorities_count_at_one_time_U5)
{
    struct bench bench;
    bench_init(&bench);
    struct papers next = people_found(people_cluster);
    struct papers seven = people_admit(&next, people_cluster, 7, people_now_s());
    struct buf both;
    buf_init(&both, CERTIFICATE_TEXT_LEN_MAX);
    buf_append(&both, next.certificate.base, next.certificate.len);
    buf_append(&both, bench.authority.certificate.base, bench.authority.certificate.len);
    struct tls_options old = options_of(&bench.five, &bench.authority);
    struct tls_options new = options_of(&seven, &next);
    old.ca_certs = buf_slice(&both);
    new.ca_certs = buf_slice(&both);
    meet(&bench, &old, &new);
    assert_int_equal(tls_session_peer_id(bench.dialler.session), 7);
    assert_int_equal(tls_session_peer_id(bench.listener.session), 5);
    part(&bench);
    buf_deinit(&both);
    people_free(&seven);
    people_free(&next);
    bench_deinit(&bench);
}

/* Whoever dials is through first, and what it says at once comes with its certificate. */
UNIT(test_tls_session__much_may_follow_the_greeting_in_one_read)
{
    static const uint8_t message[3 * TLS_UNAUTHENTICATED_LEN_MAX];
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    end_open(&bench.dialler, &five, true);
    end_open(&bench.listener, &six, false);
    (void)carry(&bench.dialler, &bench.listener, 1u << 20);
    (void)carry(&bench.listener, &bench.dialler, 1u << 20);
    say(&bench.dialler, message, sizeof message);
    (void)carry(&bench.dialler, &bench.listener, 1u << 20);
    assert_int_equal(bench.listener.status, STATUS_OK);
    assert_int_equal(bench.listener.heard.len, sizeof message);
    part(&bench);
    bench_deinit(&bench);
}

/* People bring along what they have. An Ed25519 key signs without a digest of our choice. */
UNIT(test_tls_session__authority_with_another_kind_of_key)
{
    static const char *const kinds[] = {"ED25519", "RSA"};
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        struct bench bench = {0};
        struct papers authority = people_found_by(kinds[i]);
        struct papers seven = people_admit(&authority, people_cluster, 7, people_now_s());
        struct tls_options options = options_of(&seven, &authority);
        meet(&bench, &options, &options);
        assert_int_equal(tls_session_peer_id(bench.dialler.session), 7);
        assert_int_equal(tls_session_peer_id(bench.listener.session), 7);
        part(&bench);
        people_free(&seven);
        people_free(&authority);
    }
}

/* An authority of one's own may be below another one, and either may be what others know. */
UNIT(test_tls_session__authority_below_another_one)
{
    struct bench bench = {0};
    struct papers known[2];
    people_found_two(&known[0], &known[1]);
    struct papers seven = people_admit(&known[1], people_cluster, 7, people_now_s());
    struct tls_options by_itself = options_of(&seven, &known[1]);
    buf_append(&seven.certificate, known[1].certificate.base, known[1].certificate.len);
    struct tls_options by_root = options_of(&seven, &known[0]);
    by_itself.certificate = by_root.certificate;
    meet(&bench, &by_root, &by_itself);
    assert_int_equal(tls_session_peer_id(bench.dialler.session), 7);
    assert_int_equal(tls_session_peer_id(bench.listener.session), 7);
    part(&bench);
    for (size_t i = 0; i < 2; i++) {
        uint8_t fingerprint[CERTIFICATE_FINGERPRINT_LEN];
        struct tls_options newcomer = {.fingerprint = fingerprint};
        memcpy(newcomer.cluster_id, people_cluster, CLUSTER_ID_LEN);
        assert_int_equal(certificate_fingerprint(buf_slice(&known[i].certificate), fingerprint),
                         STATUS_OK);
        meet(&bench, &newcomer, &by_root);
        assert_int_equal(tls_session_peer_id(bench.dialler.session), 7);
        part(&bench);
    }
    people_free(&seven);
    people_free(&known[0]);
    people_free(&known[1]);
}

/* Certificates are renewed for as long as a node runs. */
UNIT(test_tls_session__keys_can_be_changed_any_number_of_times)
{
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct certificate_why why;
    for (unsigned i = 0; i < 1000; i++) {
        struct tls *tls = tls_create(&five, &why);
        struct tls_session *session = tls_session_create(tls, true);
        tls_destroy(tls);
        tls_session_destroy(session);
    }
    bench_deinit(&bench);
}

/* X7: bytes that are no greeting end the session at once, and are not answered with more. */
UNIT(test_tls_session__strangers_are_cheap_X7)
{
    static const uint8_t long_greeting[] = {22, 3, 1, 0x40, 0, 1, 0, 0x10, 1};
    struct bench bench;
    bench_init(&bench);
    struct tls_options options = options_of(&bench.six, &bench.authority);
    struct slice first[] = {slice_text("GET / HTTP/1.0\r\n\r\n"),
                            slice_from(long_greeting, sizeof long_greeting)};
    static const char *const words[] = {"not speak TLS", "too long"};
    static const enum status ends[] = {STATUS_INCOMPATIBLE, STATUS_MALFORMED};
    for (size_t i = 0; i < 2; i++) {
        end_open(&bench.listener, &options, false);
        assert_int_equal(tls_session_receive(bench.listener.session, first[i],
                                             &bench.listener.heard, &bench.listener.out),
                         ends[i]);
        assert_non_null(strstr(tls_session_why(bench.listener.session), words[i]));
        assert_int_equal(bench.listener.out.len, 0);
        end_close(&bench.listener);
    }
    /* A greeting that never ends: records with one byte of it each. */
    static const uint8_t drop[] = {22, 3, 1, 0, 1, 0};
    static const uint8_t start[] = {22, 3, 1, 0, 4, 1, 0, 0x0f, 0xff};
    end_open(&bench.listener, &options, false);
    enum status status =
        tls_session_receive(bench.listener.session, slice_from(start, sizeof start),
                            &bench.listener.heard, &bench.listener.out);
    size_t len = sizeof start;
    while (status == STATUS_OK) {
        status = tls_session_receive(bench.listener.session, slice_from(drop, sizeof drop),
                                     &bench.listener.heard, &bench.listener.out);
        len += sizeof drop;
    }
    assert_int_equal(status, STATUS_MALFORMED);
    assert_true(len <= TLS_UNAUTHENTICATED_LEN_MAX + sizeof drop);
    end_close(&bench.listener);
    bench_deinit(&bench);
}

/* A client that is none of ours, and speaks with the listener. */
static SSL *open_stranger(char *groups)
{
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    assert_int_equal(SSL_CTX_set1_groups_list(context, groups), 1);
    SSL *ssl = SSL_new(context);
    SSL_CTX_free(context);
    BIO *in = BIO_new(BIO_s_mem());
    BIO_set_mem_eof_return(in, -1);
    SSL_set_bio(ssl, in, BIO_new(BIO_s_mem()));
    SSL_set_connect_state(ssl);
    return ssl;
}

static void exchange(SSL *stranger, struct end *listener)
{
    for (unsigned turn = 0; turn < 4 && listener->status == STATUS_OK; turn++) {
        (void)SSL_do_handshake(stranger);
        char *bytes = nullptr;
        long len = BIO_get_mem_data(SSL_get_wbio(stranger), &bytes);
        listener->status = tls_session_receive(listener->session, slice_from(bytes, (size_t)len),
                                               &listener->heard, &listener->out);
        (void)BIO_reset(SSL_get_wbio(stranger));
        if (listener->out.len > 0) {
            assert_true(
                BIO_write(SSL_get_rbio(stranger), listener->out.base, (int)listener->out.len) > 0);
            buf_clear(&listener->out);
        }
    }
}

/* X7: a stranger can't make us work on keys for ever, nor remember a second, longer greeting. */
UNIT(test_tls_session__keys_are_agreed_on_once_X7)
{
    struct bench bench;
    bench_init(&bench);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    char groups[][16] = {"P-256:X25519", "X25519"};
    for (unsigned again = 0; again < 2; again++) {
        end_open(&bench.listener, &six, false);
        SSL *stranger = open_stranger(groups[again]);
        exchange(stranger, &bench.listener);
        if (again == 1) {
            assert_true(tls_session_ready(bench.listener.session));
            assert_int_equal(tls_session_peer_id(bench.listener.session), 0);
            assert_int_equal(SSL_key_update(stranger, SSL_KEY_UPDATE_REQUESTED), 1);
            exchange(stranger, &bench.listener);
        }
        assert_int_equal(bench.listener.status, STATUS_MALFORMED);
        assert_non_null(strstr(tls_session_why(bench.listener.session), "are not allowed"));
        assert_int_equal(bench.listener.out.len, 0);
        SSL_free(stranger);
        end_close(&bench.listener);
    }
    bench_deinit(&bench);
}

UNIT(test_tls_session__damage_is_never_heard)
{
    struct bench bench;
    bench_init(&bench);
    struct tls_options five = options_of(&bench.five, &bench.authority);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    for (size_t at = 5; at < 38; at += 3) {
        meet(&bench, &five, &six);
        say(&bench.dialler, "renew everything", 16);
        assert_true(at < bench.dialler.out.len);
        bench.dialler.out.base[at] ^= 0x10;
        talk(&bench, 1u << 20);
        assert_int_equal(bench.listener.status, STATUS_MALFORMED);
        assert_int_equal(bench.listener.heard.len, 0);
        part(&bench);
    }
    bench_deinit(&bench);
}

/* The chain is good but for a certificate that nobody needs: if OpenSSL read it, it would pass. */
UNIT(test_tls_session__costly_keys_are_never_read_X7)
{
    struct bench bench;
    bench_init(&bench);
    struct papers costly[] = {people_found_written("encoding", "explicit"),
                              people_found_written("point-format", "compressed")};
    struct tls_options good = options_of(&bench.five, &bench.authority);
    for (size_t i = 0; i < sizeof costly / sizeof costly[0]; i++) {
        struct papers node = people_admit(&bench.authority, people_cluster, 7, people_now_s());
        buf_append(&node.certificate, costly[i].certificate.base, costly[i].certificate.len);
        struct tls_options bad = options_of(&node, &bench.authority);
        expect_refusal(&bench, &bad, &good, "refused by the other end", "named curves");
        expect_refusal(&bench, &good, &bad, "named curves", "refused by the other end");
        people_free(&node);
        people_free(&costly[i]);
    }
    bench_deinit(&bench);
}

UNIT(test_tls_session__relative_distribution_points_are_refused_X7)
{
    struct bench bench;
    bench_init(&bench);
    struct papers usual = people_found_odd(NID_crl_distribution_points, "URI:ldap:///list");
    struct papers costly = people_found_odd(NID_crl_distribution_points, "DER:30063004a002a100");
    struct tls_options five = options_of(&bench.five, &bench.authority);
    buf_append(&bench.six.certificate, usual.certificate.base, usual.certificate.len);
    struct tls_options six = options_of(&bench.six, &bench.authority);
    meet(&bench, &six, &five);
    assert_int_equal(tls_session_peer_id(bench.listener.session), 6);
    part(&bench);

    buf_append(&bench.six.certificate, costly.certificate.base, costly.certificate.len);
    six = options_of(&bench.six, &bench.authority);
    expect_refusal(&bench, &six, &five, "refused by the other end", "distribution point");
    expect_refusal(&bench, &five, &six, "distribution point", "refused by the other end");
    people_free(&usual);
    people_free(&costly);
    bench_deinit(&bench);
}
