/* TLS for libmicrohttpd, which gets one end of a socket pair and sees only plaintext.
 *
 * Its own TLS would run any number of handshakes in one turn of the loop, and would give the node's
 * key to a second library. A tunnel reads from one side only when the other has taken all that was
 * read before, so it holds about one piece in each direction. */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "node/api/http/http_internal.h"
#include "node/net/tls/server_tls.h"
#include "node/os/close_on_fork.h"

#define PIECE_LEN 16384u

/* One of a tunnel's two sockets. */
struct side {
    struct http_socket socket;
    struct buf output; /* bytes that the socket has not taken yet */
    bool has_ended;    /* nothing more is read from it */
};

struct tunnel {
    struct server_tls_session *session;
    struct side client; /* the TCP connection */
    struct side server; /* the tunnel's end of the socket pair */
};

static bool pump_requests(struct tunnel *tunnel);
static bool pump_replies(struct tunnel *tunnel);
static void side_init(struct side *side, int fd, struct http_request *request);
static struct slice side_read(struct side *side, uint8_t piece[PIECE_LEN]);
static bool side_write(struct side *side);
static void side_close(struct http *http, struct side *side);

bool tunnel_open(struct http_request *request, struct server_tls *tls)
{
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) != 0) {
        return false;
    }
    close_on_fork_add(pair[0]);
    close_on_fork_add(pair[1]);
    const int on = 1;
    (void)setsockopt(request->socket.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    struct tunnel *tunnel = xmalloc(sizeof *tunnel);
    tunnel->session = server_tls_accept(tls);
    side_init(&tunnel->client, request->socket.fd, request);
    side_init(&tunnel->server, pair[0], request);
    request->tunnel = tunnel;
    request->socket.fd = pair[1];
    http_poll(request->http, &tunnel->client.socket, EPOLLIN);
    return true;
}

void tunnel_pump(void *ctx)
{
    struct http_request *request = ctx;
    struct tunnel *tunnel = request->tunnel;
    struct side *client = &tunnel->client;
    struct side *server = &tunnel->server;
    bool works = pump_requests(tunnel) && pump_replies(tunnel);
    bool goes_on = works && (!server->has_ended || client->output.len > 0);
    bool has_room = goes_on && client->output.len == 0;
    bool reads_client = has_room && !client->has_ended && server->output.len == 0;
    http_poll(request->http, &client->socket,
              (reads_client ? EPOLLIN : 0u) | (goes_on && !has_room ? EPOLLOUT : 0u));
    http_poll(request->http, &server->socket,
              (has_room ? EPOLLIN : 0u) | (goes_on && server->output.len > 0 ? EPOLLOUT : 0u));
    if (!goes_on && works && !request->was_read && request->state != REQUEST_STATE_DROPPED) {
        connection_linger(request, &client->socket);
    } else if (!goes_on) {
        request_drop(request);
    }
}

bool http_tls_has_ended(const struct http_request *request)
{
    return request->tunnel != nullptr && request->tunnel->client.has_ended;
}

void tunnel_close(struct http_request *request)
{
    struct tunnel *tunnel = request->tunnel;
    side_close(request->http, &tunnel->client);
    side_close(request->http, &tunnel->server);
    server_tls_session_destroy(tunnel->session);
    free(tunnel);
    request->tunnel = nullptr;
}

/* Decrypts one piece from the client, and passes the end of its input on. Returns false if TLS has
 * failed. */
static bool pump_requests(struct tunnel *tunnel)
{
    struct side *client = &tunnel->client;
    struct side *server = &tunnel->server;
    const char *why = nullptr;
    if (!client->has_ended && server->output.len == 0 && client->output.len == 0) {
        uint8_t piece[PIECE_LEN];
        struct slice bytes = side_read(client, piece);
        if (bytes.len > 0 &&
            !server_tls_receive(tunnel->session, bytes, &server->output, &client->output, &why)) {
            client->has_ended = true;
        }
    }
    if (why != nullptr) {
        (void)side_write(client); /* the alert */
        return false;
    }
    if (!side_write(server)) { /* libmicrohttpd has closed, but its reply may still be unread */
        buf_clear(&server->output);
        client->has_ended = true;
    }
    if (client->has_ended && server->output.len == 0) {
        (void)shutdown(server->socket.fd, SHUT_WR);
    }
    return true;
}

/* Encrypts one piece for the client. Returns false if the client cannot be written to. */
static bool pump_replies(struct tunnel *tunnel)
{
    struct side *client = &tunnel->client;
    struct side *server = &tunnel->server;
    if (!side_write(client)) {
        return false;
    }
    if (server->has_ended || client->output.len > 0) {
        return true;
    }
    uint8_t piece[PIECE_LEN];
    struct slice bytes = side_read(server, piece);
    if (bytes.len == 0 && !server->has_ended) {
        return true;
    }
    return server_tls_send(tunnel->session, bytes, server->has_ended, &client->output) &&
           side_write(client);
}

static void side_init(struct side *side, int fd, struct http_request *request)
{
    *side = (struct side){.socket = {.fd = fd, .on_ready = tunnel_pump, .ctx = request}};
    buf_init(&side->output, SIZE_MAX / 2);
}

/* Returns the bytes that have arrived, which may be none. An error counts as the end of input. */
static struct slice side_read(struct side *side, uint8_t piece[PIECE_LEN])
{
    ssize_t len = recv(side->socket.fd, piece, PIECE_LEN, 0);
    side->has_ended = len == 0 || (len < 0 && errno != EAGAIN && errno != EINTR);
    return slice_from(piece, len > 0 ? (size_t)len : 0);
}

/* Writes as much output as the socket takes. Returns false if the socket is broken. */
static bool side_write(struct side *side)
{
    if (side->output.len == 0) {
        return true;
    }
    ssize_t len = send(side->socket.fd, side->output.base, side->output.len, MSG_NOSIGNAL);
    if (len > 0) {
        buf_consume(&side->output, (size_t)len);
    }
    return len >= 0 || errno == EAGAIN || errno == EINTR;
}

static void side_close(struct http *http, struct side *side)
{
    http_poll(http, &side->socket, 0);
    close_on_fork_remove(side->socket.fd);
    (void)shutdown(side->socket.fd, SHUT_RDWR);
    (void)close(side->socket.fd);
    buf_deinit(&side->output);
}
