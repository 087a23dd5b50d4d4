/* Accepts connections, and hands each to libmicrohttpd once its first byte shows whether it speaks
 * TLS. So one port serves both, and probes in plaintext go on working beside clients with TLS.
 *
 * A full server closes the connection that has been in its current state for longest. A health
 * probe needs a connection for only a millisecond, so slow clients cannot lock it out. */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/api/http/http_internal.h"
#include "node/os/close_on_fork.h"

#define TLS_HANDSHAKE_RECORD 0x16 /* the first byte of a TLS client (RFC 8446, 5.1) */
#define ACCEPT_RETRY_NS      (100 * NS_PER_MS)

static void open_connection(struct http *http, int fd);
static void on_first_byte(void *ctx);
static void on_unwanted_input(void *ctx);
static bool start_tls(struct http_request *request);
static void hand_over(struct http_request *request);

void connection_on_listener(void *ctx)
{
    struct http *http = ctx;
    bool lacks_memory =
        !client_memory_admits_connection(http->memory,
                                         http->stats.connections * (size_t)CONNECTION_MEMORY_LEN) &&
        http_oldest(http) != nullptr; /* a probe must get in even so */
    if (http->stats.connections >= http->connections_max || lacks_memory) {
        http_poll(http, &http->listener, 0); /* until connection_free() has made room */
        struct http_request *oldest = http_oldest(http);
        if (oldest != nullptr) {
            http->stats.dropped++;
            request_drop(oldest);
        } else {
            http->accept_ns = loop_now_ns(http->loop) + ACCEPT_RETRY_NS;
        }
        return;
    }
    int fd = accept4(http->listener.fd, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd >= 0) {
        open_connection(http, fd);
    } else if (errno != EAGAIN && errno != ECONNABORTED && errno != EINTR) {
        http_poll(http, &http->listener, 0);
        http->accept_ns = loop_now_ns(http->loop) + ACCEPT_RETRY_NS;
    }
}

void connection_on_event(void *ctx, struct MHD_Connection *connection, void **socket_ctx,
                         enum MHD_ConnectionNotificationCode code)
{
    struct http *http = ctx;
    if (code == MHD_CONNECTION_NOTIFY_STARTED) {
        CHECK(http->adding != nullptr);
        http->adding->connection = connection;
        *socket_ctx = http->adding;
        http->adding = nullptr;
        return;
    }
    struct http_request *request = *socket_ctx;
    request_end(request);
    close_on_fork_remove(request->socket.fd);
    bool is_dropped = request->state == REQUEST_STATE_DROPPED;
    bool lingers = !is_dropped && !request->was_read && request->tunnel == nullptr;
    request_enter(request, REQUEST_STATE_REPLYING);
    request->connection = nullptr;
    request->socket.fd = lingers ? fcntl(request->socket.fd, F_DUPFD_CLOEXEC, 0) : -1;
    if (request->socket.fd >= 0) {
        close_on_fork_add(request->socket.fd);
        request->client_fd = request->socket.fd;
        connection_linger(request, &request->socket);
    } else if (is_dropped || request->tunnel == nullptr) {
        connection_free(request); /* otherwise the tunnel does, after the rest of the reply */
    }
}

void connection_linger(struct http_request *request, struct http_socket *socket)
{
    (void)shutdown(socket->fd, SHUT_WR);
    socket->on_ready = on_unwanted_input;
    http_poll(request->http, socket, EPOLLIN);
}

void connection_free(struct http_request *request)
{
    struct http *http = request->http;
    CHECK(request->connection == nullptr);
    if (request->socket.fd >= 0) {
        http_poll(http, &request->socket, 0);
        close_on_fork_remove(request->socket.fd);
        (void)shutdown(request->socket.fd, SHUT_RDWR);
        (void)close(request->socket.fd);
    }
    if (request->tunnel != nullptr) {
        tunnel_close(request);
    }
    list_remove(&request->link);
    free(request);
    http->stats.connections--;
    client_memory_remove_connection(http->memory, (size_t)CONNECTION_MEMORY_LEN);
    if (!http->is_closing) {
        http_poll(http, &http->listener, EPOLLIN);
    }
}

static void open_connection(struct http *http, int fd)
{
    struct http_request *request = xmalloc(sizeof *request);
    *request = (struct http_request){
        .http = http,
        .client_fd = fd,
        .socket = {.fd = fd, .on_ready = on_first_byte, .ctx = request},
    };
    list_init(&request->link);
    list_init(&request->queue_link);
    buf_init(&request->upload, HTTP_UPLOAD_LEN_MAX);
    buf_init(&request->backlog, HTTP_BACKLOG_LEN_MAX);
    close_on_fork_add(fd);
    http->stats.connections++;
    client_memory_add_connection(http->memory, (size_t)CONNECTION_MEMORY_LEN);
    request_enter(request, REQUEST_STATE_READING);
    http_poll(http, &request->socket, EPOLLIN);
}

static void on_first_byte(void *ctx)
{
    struct http_request *request = ctx;
    uint8_t first = 0;
    ssize_t len = recv(request->socket.fd, &first, 1, MSG_PEEK);
    if (len < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    http_poll(request->http, &request->socket, 0);
    if (len <= 0 || (first == TLS_HANDSHAKE_RECORD && !start_tls(request))) {
        connection_free(request);
    } else {
        hand_over(request);
    }
}

static void on_unwanted_input(void *ctx)
{
    struct http_request *request = ctx;
    uint8_t piece[16384];
    ssize_t len = recv(request->client_fd, piece, sizeof piece, 0);
    if (len == 0 || (len < 0 && errno != EAGAIN && errno != EINTR)) {
        request_drop(request);
    }
}

/* From the first client with TLS on, each connection may need three descriptors, so fewer may fit.
 * Returns false if the server offers no TLS or has no room. The limit stays as it is while held
 * requests would fill the lower one, since the server could then accept no probe. */
static bool start_tls(struct http_request *request)
{
    struct http *http = request->http;
    uint32_t fitting = http->descriptors_max / HTTP_DESCRIPTORS_PER_TLS;
    if (http->get_tls == nullptr ||
        (fitting < http->connections_max && !http_has_room_to_hold(http, fitting))) {
        return false;
    }
    http->connections_max = (uint32_t)min_u64(http->connections_max, fitting);
    return http->stats.connections <= http->connections_max &&
           tunnel_open(request, http->get_tls(http->tls_ctx));
}

/* Gives the request's socket to libmicrohttpd, which closes it even if it fails. Version 0.9
 * reports the connection at once, and version 1 in its next run. */
static void hand_over(struct http_request *request)
{
    struct http *http = request->http;
    int fd = request->socket.fd;
    const struct sockaddr_in unused = {.sin_family = AF_INET};
    http->adding = request;
    if (MHD_add_connection(http->daemon, fd, (const struct sockaddr *)&unused, sizeof unused) ==
            MHD_YES &&
        http->adding != nullptr) {
        (void)MHD_run(http->daemon);
    }
    if (http->adding != nullptr) {
        http->adding = nullptr;
        close_on_fork_remove(fd);
        request->socket.fd = -1;
        connection_free(request);
    }
}
