/* The API reports as wholly written exactly the replies that the client of a closed connection can
 * read whole. Under TLS, where no grant is taken back, it may report fewer but never more. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/ssl.h>

#include "node/net/tls/root.h"
#include "node/net/tls/server_tls.h"
#include "tests/node/api/api_bed.h"
#include "tests/node/short_writes.h"
#include "tests/unit.h"

#define REPLY_COUNT 5u

struct client {
    struct api_bed *bed;
    int fd;
    SSL *ssl; /* NULL at the unix socket */
    unsigned asked;
};

static bool are_all_held(void *ctx)
{
    const struct client *client = ctx;
    return client->bed->held_count == client->asked;
}

static bool are_all_reported(void *ctx)
{
    const struct client *client = ctx;
    return client->bed->written + client->bed->unwritten == client->asked;
}

/* Sends `count` requests, and returns the node's end of the connection once it holds them all. */
static struct api_conn *ask(struct client *client, unsigned count)
{
    struct buf bytes;
    buf_init(&bytes, 4096);
    for (unsigned i = 0; i < count; i++) {
        bed_message(1 + i, 1, &bytes);
    }
    assert_int_equal(client->ssl != nullptr
                         ? (size_t)SSL_write(client->ssl, bytes.base, (int)bytes.len)
                         : bed_write(client->fd, buf_slice(&bytes)),
                     bytes.len);
    buf_deinit(&bytes);
    client->asked = count;
    client->bed->written = client->bed->unwritten = 0;
    assert_true(drive(client->bed->loop, are_all_held, client));
    return CONTAINER_OF(list_first(&client->bed->held), struct bed_call, link)->api.conn;
}

/* Answers with replies of the lengths `lens`, and closes the connection in the same loop turn,
 * after a flush or before it. Compares the API's reports with what arrives. Returns the whole
 * replies. */
static unsigned answer_and_close(struct client *client, const size_t *lens, bool flushes)
{
    struct api_bed *bed = client->bed;
    struct api_conn *conn = CONTAINER_OF(list_first(&bed->held), struct bed_call, link)->api.conn;
    for (unsigned i = 0; i < REPLY_COUNT; i++) {
        bed->reply_len = lens[i];
        bed_answer_one(bed);
    }
    if (flushes) {
        api_flush(bed->api);
    }
    api_conn_refuse(conn);
    api_flush(bed->api);
    short_writes_allow(SIZE_MAX, 0);
    assert_true(drive(bed->loop, are_all_reported, client));

    assert_int_equal(ioctl(client->fd, FIONBIO, &(int){0}), 0); /* read up to the end */
    size_t got_len = 0;
    for (;;) {
        uint8_t chunk[4096];
        ssize_t len = client->ssl != nullptr ? SSL_read(client->ssl, chunk, sizeof chunk)
                                          : recv(client->fd, chunk, sizeof chunk, 0);
        if (len <= 0) {
            break;
        }
        got_len += (size_t)len;
    }
    unsigned whole = 0;
    while (whole < REPLY_COUNT && got_len >= lens[whole]) {
        got_len -= lens[whole++];
    }
    assert_true(bed->written == whole || (client->ssl != nullptr && bed->written < whole));
    SSL_free(client->ssl);
    assert_int_equal(close(client->fd), 0);
    return whole;
}

static void open_holding(struct api_bed *bed)
{
    char why[API_SOCKET_WHY_LEN];
    bed_open(bed);
    bed->hold = true;
    assert_int_equal(bed_listen(bed, (struct api_config){0}, why), STATUS_OK);
}

UNIT(test_api_written__a_reply_counts_with_its_last_byte)
{
    static const size_t lens[REPLY_COUNT] = {7, 7, 7, 7, 7};
    struct api_bed bed;
    open_holding(&bed);
    for (size_t later_len = 0; later_len <= 9; later_len += 3) {
        for (size_t cut = 0; cut + later_len <= 35; cut++) {
            struct client client = {.bed = &bed, .fd = bed_connect(&bed)};
            (void)ask(&client, REPLY_COUNT);
            short_writes_allow(cut, later_len);
            assert_int_equal(answer_and_close(&client, lens, true), (cut + later_len) / 7);
        }
    }
    bed_close(&bed);
}

static const struct root_leaf *get_leaf(void *ctx)
{
    return ctx;
}

static bool shake_hands(void *ctx)
{
    struct client *client = ctx;
    loop_turn_again(client->bed->loop);
    return SSL_connect(client->ssl) == 1;
}

/* Returns a client of the network port that has logged in, and whose requests the bed holds. */
static struct client dial(struct api_bed *bed, SSL_CTX *context, const struct sockaddr_in *address)
{
    struct client client = {.bed = bed, .fd = socket(AF_INET, SOCK_STREAM, 0)};
    assert_int_equal(connect(client.fd, (const struct sockaddr *)address, sizeof *address), 0);
    assert_int_equal(ioctl(client.fd, FIONBIO, &(int){1}), 0);
    assert_int_equal(setsockopt(client.fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)), 0);
    client.ssl = SSL_new(context);
    assert_int_equal(SSL_set_fd(client.ssl, client.fd), 1);
    assert_true(drive(bed->loop, shake_hands, &client));
    api_conn_note_login(ask(&client, 1));
    bed->reply_len = 1;
    bed_answer_one(bed);
    api_flush(bed->api);
    assert_int_equal(ioctl(client.fd, FIONBIO, &(int){0}), 0);
    assert_int_equal(SSL_read(client.ssl, &(char){0}, 1), 1);
    (void)ask(&client, REPLY_COUNT);
    return client;
}

UNIT(test_api_written__under_tls_no_reply_counts_before_its_record)
{
    static const size_t lens[REPLY_COUNT] = {1500, 1500, 1500, 5000, 750};
    struct root_leaf leaf = {.version = 1};
    buf_init(&leaf.certificate, 8192);
    buf_init(&leaf.key, 8192);
    root_issue(&(struct root_seed){.anchor_secret = {1}}, "", &leaf.certificate, &leaf.key);
    char why[SERVER_TLS_WHY_LEN];
    struct api_network network = {.fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0),
                                  .tls = server_tls_create("", "", why),
                                  .connections_max = 8,
                                  .descriptors = 16};
    server_tls_use_root(network.tls, get_leaf, &leaf);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;
    assert_int_equal(bind(network.fd, (struct sockaddr *)&address, len), 0);
    assert_int_equal(getsockname(network.fd, (struct sockaddr *)&address, &len), 0);
    assert_int_equal(listen(network.fd, 8), 0);
    struct api_bed bed;
    open_holding(&bed);
    api_listen(bed.api, &network);
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());

    for (size_t cut = 0; cut <= 10500; cut += 500) {
        struct client client = dial(&bed, context, &address);
        short_writes_allow(cut, 0);
        (void)answer_and_close(&client, lens, true);
    }
    assert_int_equal(bed.written, REPLY_COUNT); /* the last cut is beyond the end */
    struct client unflushed = dial(&bed, context, &address);
    assert_int_equal(answer_and_close(&unflushed, (size_t[REPLY_COUNT]){7, 7, 7, 7, 7}, false), 0);

    SSL_CTX_free(context);
    bed_close(&bed);
    server_tls_destroy(network.tls);
    buf_deinit(&leaf.certificate);
    buf_deinit(&leaf.key);
}
