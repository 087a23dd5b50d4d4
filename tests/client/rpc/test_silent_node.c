/* When a new connection makes a client give up those to its node, and when it is given up itself.
 * The node is this program's own port, which answers a login when the test says so. */
#include "client/net/token_file.h"
#include "client/rpc/remote/remote_internal.h"
#include "tests/unit.h"

#include <arpa/inet.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static struct bed {
    int listener;
    int token_fd;
    int ca_fd;
    SSL_CTX *tls;
    struct remote *remote;
    bool may_repeat;     /* the call of search_leaderless() */
    uint64_t refused_ns; /* of the test's call */
} bed;

static void make_certificate(void)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *certificate = X509_new();
    X509_EXTENSION *name =
        X509V3_EXT_conf_nid(nullptr, nullptr, NID_subject_alt_name, "IP:127.0.0.1");
    BIO *file = BIO_new_fd(bed.ca_fd, BIO_NOCLOSE);
    assert_true(
        X509_set_version(certificate, X509_VERSION_3) &&
        X509_gmtime_adj(X509_getm_notBefore(certificate), -3600) &&
        X509_gmtime_adj(X509_getm_notAfter(certificate), 3600) &&
        X509_add_ext(certificate, name, -1) && X509_set_pubkey(certificate, key) &&
        X509_sign(certificate, key, EVP_sha256()) && PEM_write_bio_X509(file, certificate) &&
        SSL_CTX_use_certificate(bed.tls, certificate) && SSL_CTX_use_PrivateKey(bed.tls, key));
    BIO_free(file);
    X509_EXTENSION_free(name);
    X509_free(certificate);
    EVP_PKEY_free(key);
}

static int set_up(void **)
{
    bed = (struct bed){.listener = socket(AF_INET, SOCK_STREAM, 0),
                       .token_fd = memfd_create("token", 0),
                       .ca_fd = memfd_create("ca", 0),
                       .tls = SSL_CTX_new(TLS_server_method())};
    make_certificate();
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    assert_int_equal(bind(bed.listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(listen(bed.listener, 16), 0);
    assert_int_equal(getsockname(bed.listener, (struct sockaddr *)&address, &len), 0);
    int digit_count = (int)(TOKEN_FILE_TOKEN_LEN - strlen(TOKEN_FILE_PREFIX));
    assert_true(dprintf(bed.token_fd, "%s%0*d", TOKEN_FILE_PREFIX, digit_count, 0) > 0);
    char url[128];
    (void)snprintf(url, sizeof url,
                   "tenure://127.0.0.1:%u?token_file=/proc/self/fd/%d&ca_file=/proc/self/fd/%d",
                   (unsigned)ntohs(address.sin_port), bed.token_fd, bed.ca_fd);
    const char *rule = nullptr;
    bed.remote = remote_create(url, &rule);
    assert_non_null(bed.remote);
    return 0;
}

static int tear_down(void **)
{
    for (unsigned conn = 0; conn < bed.remote->link_cap; conn++) {
        if (bed.remote->links[conn] != nullptr) {
            remote_conn_destroy(remote_detach(bed.remote, (int)conn));
        }
    }
    remote_destroy(bed.remote);
    SSL_CTX_free(bed.tls);
    return close(bed.listener) | close(bed.token_fd) | close(bed.ca_fd);
}

/* Returns false if the client has hung up meanwhile. */
static bool answer_login(int fd, const char *node_id, bool has_leader)
{
    const struct proto_field fields[] = {
        {.name = slice_text("has_leader"), .kind = PROTO_VALUE_KIND_BOOL, .number = has_leader},
        {.name = slice_text("node_id"), .kind = PROTO_VALUE_KIND_TEXT, .text = slice_text(node_id)},
    };
    const struct proto_reply reply = {.id = REMOTE_CONN_ID_FIRST,
                                      .method = PROTO_METHOD_HELLO,
                                      .fields = fields,
                                      .field_count = 2};
    struct buf out;
    buf_init(&out, 1024);
    proto_encode_reply(&reply, &out);
    char login[1024];
    SSL *ssl = SSL_new(bed.tls);
    bool answered = SSL_set_fd(ssl, fd) == 1 && SSL_accept(ssl) == 1 &&
                    SSL_read(ssl, login, sizeof login) > 0 &&
                    SSL_write(ssl, out.base, (int)out.len) > 0;
    SSL_free(ssl);
    buf_deinit(&out);
    return answered;
}

static void *connect_once(void *out_conn)
{
    const struct remote_need need = {.deadline_ns = UINT64_MAX};
    CHECK(remote_connect(bed.remote, &need, out_conn) == STATUS_OK);
    return nullptr;
}

/* Opens a connection. The node of `silenced`, unless that is NULL, becomes silent meanwhile. */
static struct remote_link *open_link(const struct remote_link *silenced)
{
    pthread_t thread;
    int conn = -1;
    assert_int_equal(pthread_create(&thread, nullptr, connect_once, &conn), 0);
    int fd = accept(bed.listener, nullptr, nullptr);
    if (silenced != nullptr) {
        remote_suspect(bed.remote, silenced->epoch);
    }
    assert_true(answer_login(fd, "first", true));
    assert_int_equal(pthread_join(thread, nullptr), 0);
    assert_int_equal(close(fd), 0);
    return remote_link_of(bed.remote, conn);
}

/* A growing pool always has such searches, so each call that times out would retire the pool. */
UNIT_WITH(test_silent_node__a_search_from_before_the_silence_retires_nothing, set_up, tear_down)
{
    const struct remote_link *first = open_link(nullptr);
    (void)open_link(first);
    assert_true(remote_is_current(bed.remote, first));
}

UNIT_WITH(test_silent_node__a_later_search_retires_its_connections, set_up, tear_down)
{
    const struct remote_link *first = open_link(nullptr);
    remote_suspect(bed.remote, first->epoch);
    const struct remote_link *second = open_link(first);
    assert_false(remote_is_current(bed.remote, first));
    assert_true(remote_is_current(bed.remote, second));
}

static void *connect_for_call(void *out_status)
{
    const struct remote_need need = {.deadline_ns = UINT64_MAX,
                                     .refused_ns = bed.may_repeat ? nullptr : &bed.refused_ns};
    int conn = -1;
    *(enum status *)out_status = remote_connect(bed.remote, &need, &conn);
    return nullptr;
}

/* Returns how a call's search ends that reaches only `node_id`, which has no leader. Meanwhile the
 * client's first connection learns whether its own node has one. */
static enum status search_leaderless(const char *node_id, bool first_has_leader)
{
    struct remote_link *first = open_link(nullptr);
    pthread_t thread;
    enum status st = STATUS_OK;
    assert_int_equal(pthread_create(&thread, nullptr, connect_for_call, &st), 0);
    int fd = accept(bed.listener, nullptr, nullptr);
    first->conn->heard_ns = io_system()->now(nullptr);
    remote_note_leader(bed.remote, first, first_has_leader);
    assert_int_equal(shutdown(bed.listener, SHUT_RDWR), 0); /* it refuses the further dials */
    assert_true(answer_login(fd, node_id, false));
    assert_int_equal(pthread_join(thread, nullptr), 0);
    assert_int_equal(close(fd), 0);
    return st;
}

UNIT_WITH(test_silent_node__a_call_refuses_a_leaderless_node_beside_a_better_one, set_up, tear_down)
{
    assert_int_equal(search_leaderless("second", true), STATUS_NOT_CONNECTED);
}

UNIT_WITH(test_silent_node__a_call_falls_back_to_it_if_no_node_has_a_leader, set_up, tear_down)
{
    assert_int_equal(search_leaderless("second", false), STATUS_OK);
}

UNIT_WITH(test_silent_node__a_call_falls_back_to_the_node_that_has_had_a_leader, set_up, tear_down)
{
    assert_int_equal(search_leaderless("first", true), STATUS_OK);
}

UNIT_WITH(test_silent_node__a_call_falls_back_if_it_can_be_repeated, set_up, tear_down)
{
    bed.may_repeat = true;
    assert_int_equal(search_leaderless("second", true), STATUS_OK);
}

/* Its searches need not be wide: a call with three addresses could miss a distant node for ever. */
UNIT_WITH(test_silent_node__a_call_falls_back_a_second_after_its_first_refusal, set_up, tear_down)
{
    bed.refused_ns = io_system()->now(nullptr) - NS_PER_S;
    assert_int_equal(search_leaderless("second", true), STATUS_OK);
}

static void *connect_until_fallback(void *unused)
{
    const struct remote_need need = {.deadline_ns = io_system()->now(nullptr) + 60 * NS_PER_S,
                                     .refused_ns = &bed.refused_ns};
    int conn = -1;
    while (remote_connect(bed.remote, &need, &conn) != STATUS_OK) {
        CHECK(io_system()->now(nullptr) < need.deadline_ns);
        (void)poll(nullptr, 0, 100);
    }
    return unused;
}

/* Each wide search that fails doubles a pause, which a renewal must wait out too. */
UNIT_WITH(test_silent_node__a_call_falls_back_before_it_uses_up_wide_searches, set_up, tear_down)
{
    (void)signal(SIGPIPE, SIG_IGN);
    struct remote_link *first = open_link(nullptr);
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, nullptr, connect_until_fallback, nullptr), 0);
    while (pthread_tryjoin_np(thread, nullptr) != 0) {
        first->conn->heard_ns = io_system()->now(nullptr);
        remote_note_leader(bed.remote, first, true);
        if (poll(&(struct pollfd){.fd = bed.listener, .events = POLLIN}, 1, 50) == 1) {
            int fd = accept(bed.listener, nullptr, nullptr);
            const struct timeval limit = {.tv_sec = 1}; /* The search may have ended. */
            assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit), 0);
            (void)answer_login(fd, "second", false);
            assert_int_equal(close(fd), 0);
        }
    }
    /* Three fit into that second, and the one that falls back may be a fourth. */
    assert_true(bed.remote->wide_pause_ns <= 4 * NS_PER_S);
}

/* Returns how long the latest search of connect_for_call() puts off the next one. */
static uint64_t search_pause_ns(void)
{
    const struct search_queue_lane *lane = &bed.remote->queue.lanes[SEARCH_LANE_RENEWAL];
    return lane->paused_ns - lane->begun_ns;
}

/* Stale reads need no leader, and would spend their deadlines in a long pause. */
UNIT_WITH(test_silent_node__a_search_that_falls_back_pauses_the_next_briefly, set_up, tear_down)
{
    bed.may_repeat = true;
    assert_int_equal(search_leaderless("second", true), STATUS_OK);
    assert_in_range(search_pause_ns(), 1, 5 * NS_PER_MS);
}

UNIT_WITH(test_silent_node__a_search_without_a_fallback_pauses_for_each_dial, set_up, tear_down)
{
    assert_int_equal(search_leaderless("second", true), STATUS_NOT_CONNECTED);
    assert_in_range(search_pause_ns(), 10 * NS_PER_MS, NS_PER_S);
}
