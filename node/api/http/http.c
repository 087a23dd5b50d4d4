/* Starts and stops the HTTP server, and runs it for a limited time in each turn of the loop.
 *
 * libmicrohttpd keeps its sockets in an epoll descriptor. That one and the server's own sockets are
 * in a second, which the loop watches. libmicrohttpd's timeout counts silence, which a client can
 * break with one byte at a time, so the deadlines are ours. One timer does all the work, and is off
 * while there is no connection. */
#include "node/api/http/http.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/api/http/http_internal.h"
#include "node/api/port/listener.h"
#include "node/os/close_on_fork.h"

#define ROUTES_NS_PER_TURN (NS_PER_MS / 2)

/* The time in each turn for accepting and for TLS, of which each handshake costs a signature. */
#define SOCKETS_NS_PER_TURN NS_PER_MS

static_assert(HTTP_WHY_LEN >= PASSWORD_WHY_LEN, "the sentence about a password file fits");

static enum status prepare_server(struct http *http, const struct http_config *config,
                                  char out_why[HTTP_WHY_LEN]);
static struct MHD_Daemon *start_daemon(struct http *http);
static void free_server(struct http *http);
static void on_readable(uv_poll_t *poll, int status, int events);
static void on_timer(void *ctx, uint64_t now_ns);
static void run_sockets(struct http *http);
static void on_daemon_ready(void *ctx);
static void pump_tunnels(struct list *requests);
static void run_daemon(struct http *http);
static void run_routes(struct http *http);
static void note_progress(struct http *http);
static bool has_read_all(const struct http *http);
static struct http_request *first_of(const struct list *requests);
static uint64_t first_deadline_ns(const struct list *requests);
static void on_poll_closed(uv_handle_t *handle);

enum status http_open(struct loop *loop, const struct http_config *config,
                      char out_why[HTTP_WHY_LEN], struct http **out_http)
{
    CHECK(config->descriptors_max >= 2);
    struct http *http = xcalloc(1, sizeof *http);
    http->loop = loop;
    http->memory = loop_client_memory(loop);
    http->descriptors_max = config->descriptors_max;
    http->connections_max = (uint32_t)min_u64(config->descriptors_max, HTTP_CONNECTIONS_MAX);
    http->accept_ns = UINT64_MAX;
    http->access = config->access;
    http->request_ns = ms_to_ns(config->request_ms > 0 ? config->request_ms : HTTP_REQUEST_MS);
    list_init(&http->timed);
    list_init(&http->streams);
    list_init(&http->idle);
    list_init(&http->held);
    list_init(&http->dropped);
    list_init(&http->queue);
    enum status st = prepare_server(http, config, out_why);
    if (st != STATUS_OK) {
        free_server(http);
        return st;
    }
    http->daemon = start_daemon(http);
    if (http->daemon == nullptr) {
        (void)snprintf(out_why, HTTP_WHY_LEN, "libmicrohttpd could not start on %s", http->address);
        (void)close(http->listener.fd);
        free_server(http);
        return STATUS_IO;
    }
    close_on_fork_add(http->listener.fd);
    http->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    CHECK(http->epoll_fd >= 0);
    http->listener.on_ready = connection_on_listener;
    http->listener.ctx = http;
    http_poll(http, &http->listener, EPOLLIN);
    http->daemon_socket = (struct http_socket){
        .fd = MHD_get_daemon_info(http->daemon, MHD_DAEMON_INFO_EPOLL_FD)->epoll_fd,
        .on_ready = on_daemon_ready,
        .ctx = http,
    };
    http_poll(http, &http->daemon_socket, EPOLLIN);
    CHECK(uv_poll_init(loop_uv(loop), &http->poll, http->epoll_fd) == 0);
    http->poll.data = http;
    CHECK(uv_poll_start(&http->poll, UV_READABLE, on_readable) == 0);
    http->timer = loop_timer_create(loop, on_timer, http);
    http_wake(http);
    *out_http = http;
    return STATUS_OK;
}

enum status http_check(const struct http_config *config, char out_why[HTTP_WHY_LEN])
{
    struct http *http = xcalloc(1, sizeof *http);
    enum status st = prepare_server(http, config, out_why);
    if (st == STATUS_OK) {
        (void)close(http->listener.fd);
    }
    free_server(http);
    return st;
}

const char *http_set_password(struct http *http, struct slice file)
{
    return password_parse(file, &http->guard.password);
}

void http_close(struct http *http, void (*cb)(void *ctx), void *ctx)
{
    CHECK(!http->is_closing);
    http->is_closing = true;
    http->on_closed = cb;
    http->closed_ctx = ctx;
    http_poll(http, &http->listener, 0);
    run_daemon(http); /* sends the replies that are ready */
    pump_tunnels(&http->timed);
    pump_tunnels(&http->idle);
    struct http_request *request;
    while ((request = first_of(&http->streams)) != nullptr ||
           (request = first_of(&http->held)) != nullptr ||
           (request = http_oldest(http)) != nullptr) {
        request_drop(request);
    }
    while ((request = first_of(&http->dropped)) != nullptr) {
        list_remove(&request->link);
        request_take_back(request);
    }
    uv_close((uv_handle_t *)&http->poll, on_poll_closed);
}

void http_add_route(struct http *http, const struct http_route *route)
{
    CHECK(http->route_count < HTTP_ROUTES_MAX && route->path[0] == '/');
    http->routes[http->route_count++] = *route;
}

void http_set_api(struct http *http, const struct http_api *api)
{
    http->api = *api;
}

void http_set_tls(struct http *http, struct server_tls *(*get)(void *ctx), void *ctx)
{
    /* With fewer descriptors there is no room for two connections with TLS. */
    if (http->descriptors_max >= 2 * HTTP_DESCRIPTORS_PER_TLS) {
        http->get_tls = get;
        http->tls_ctx = ctx;
    }
}

const char *http_address(const struct http *http)
{
    return http->address;
}

bool http_is_caught_up(const struct http *http)
{
    return list_empty(&http->queue) && http->listener.events != 0 && has_read_all(http);
}

bool http_has_routed_earlier(const struct http_request *request)
{
    return request->number <= request->http->routed_number;
}

void http_stats(const struct http *http, struct http_stats *out_stats)
{
    *out_stats = http->stats;
}

/* Makes the event loop run libmicrohttpd soon, by setting the server's timer. The timer is set to
 * the current time rather than to 0, because a timer that is always the earliest would starve all
 * others. */
void http_wake(struct http *http)
{
    http->has_work = true;
    loop_timer_set(http->timer, loop_now_ns(http->loop));
}

void http_poll(struct http *http, struct http_socket *socket, uint32_t events)
{
    if (events == socket->events) {
        return;
    }
    int op = events == 0 ? EPOLL_CTL_DEL : socket->events == 0 ? EPOLL_CTL_ADD : EPOLL_CTL_MOD;
    struct epoll_event event = {.events = events, .data.ptr = socket};
    CHECK(epoll_ctl(http->epoll_fd, op, socket->fd, &event) == 0);
    socket->events = events;
}

struct http_request *http_oldest(const struct http *http)
{
    struct http_request *timed = first_of(&http->timed);
    struct http_request *idle = first_of(&http->idle);
    uint64_t longer_ns = (HTTP_IDLE_TIMEOUTS - 1) * http->request_ns;
    return timed == nullptr ||
                   (idle != nullptr && idle->deadline_ns - longer_ns <= timed->deadline_ns)
               ? idle
               : timed;
}

bool http_has_room_to_hold(const struct http *http, uint32_t connections_max)
{
    uint64_t page_streams = http->stats.streams - http->held_stream_count;
    return http->held_count + page_streams < connections_max * 7 / 8;
}

/* Does the steps of startup that a wrong configuration can make fail: reads the password file and
 * opens the listening socket. */
static enum status prepare_server(struct http *http, const struct http_config *config,
                                  char out_why[HTTP_WHY_LEN])
{
    struct address address;
    CHECK(address_parse(slice_text(config->listen), &address) == STATUS_OK);
    http->guard.is_loopback = address_is_loopback(&address);
    http->guard.admits_all_users = config->admits_all_users;
    http->guard.allows_plaintext = config->allows_plaintext;
    http->guard.hosts = config->hosts;
    enum status st = STATUS_OK;
    if (config->password_file[0] != '\0') {
        st = password_read(config->password_file, &http->guard.password, out_why);
    }
    if (st == STATUS_OK) {
        st = listener_open(&address, HTTP_CONNECTIONS_MAX, "HTTP", out_why, &http->listener.fd);
    }
    address_format(&address, http->address);
    return st;
}

static struct MHD_Daemon *start_daemon(struct http *http)
{
    /* clang-format off */
    return MHD_start_daemon(MHD_USE_EPOLL | MHD_ALLOW_SUSPEND_RESUME | MHD_USE_NO_LISTEN_SOCKET,
                            0, nullptr, nullptr, request_on_access, http,
                            MHD_OPTION_CONNECTION_LIMIT, 2 * HTTP_CONNECTIONS_MAX,
                            MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)CONNECTION_MEMORY_LEN,
                            MHD_OPTION_NOTIFY_CONNECTION, connection_on_event, http,
                            MHD_OPTION_NOTIFY_COMPLETED, request_on_completed, http,
                            MHD_OPTION_URI_LOG_CALLBACK, request_line_on_target, http,
                            MHD_OPTION_END);
    /* clang-format on */
}

static void free_server(struct http *http)
{
    explicit_bzero(&http->guard, sizeof http->guard);
    free(http);
}

static void on_readable(uv_poll_t *poll, int, int)
{
    http_wake(poll->data);
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct http *http = ctx;
    if (http->is_closing) {
        return;
    }
    if (http->accept_ns <= now_ns) {
        http->accept_ns = UINT64_MAX;
        http_poll(http, &http->listener, EPOLLIN);
    }
    run_sockets(http);
    run_daemon(http);
    while (first_deadline_ns(&http->timed) <= now_ns) {
        request_expire(first_of(&http->timed));
    }
    while (first_deadline_ns(&http->idle) <= now_ns) {
        request_drop(first_of(&http->idle));
    }
    while (first_deadline_ns(&http->streams) <= now_ns) {
        stream_ping(first_of(&http->streams));
    }
    run_routes(http);
    uint64_t stall_ns = request_drop_stalled(http);
    if (http->has_work) {
        run_daemon(http);
    }
    note_progress(http);
    MHD_UNSIGNED_LONG_LONG wait_ms = 0;
    bool goes_on = http->has_work || !list_empty(&http->queue) ||
                   MHD_get_timeout(http->daemon, &wait_ms) == MHD_YES;
    uint64_t at_ns = min_u64(first_deadline_ns(&http->timed), first_deadline_ns(&http->streams));
    at_ns = min_u64(at_ns, min_u64(first_deadline_ns(&http->idle), http->accept_ns));
    at_ns = min_u64(at_ns, stall_ns);
    loop_timer_set(http->timer, goes_on ? loop_now_ns(http->loop) : at_ns);
}

/* Serves the server's own sockets that are ready, for at most about SOCKETS_NS_PER_TURN. It takes
 * one event at a time, since a callback may free other sockets. The kernel reports them in turn. */
static void run_sockets(struct http *http)
{
    uint64_t until_ns = loop_clock_ns() + SOCKETS_NS_PER_TURN;
    struct epoll_event event;
    while (epoll_wait(http->epoll_fd, &event, 1, 0) == 1) {
        struct http_socket *socket = event.data.ptr;
        socket->on_ready(socket->ctx);
        if (loop_clock_ns() >= until_ns) {
            return;
        }
    }
}

static void on_daemon_ready(void *ctx)
{
    run_daemon(ctx);
}

/* Passes on the replies that libmicrohttpd has just written to connections with TLS. */
static void pump_tunnels(struct list *requests)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, requests)
    {
        struct http_request *request = CONTAINER_OF(link, struct http_request, link);
        if (request->tunnel != nullptr && request->was_served) {
            tunnel_pump(request);
        }
    }
}

static void run_daemon(struct http *http)
{
    http->has_work = false;
    (void)MHD_run(http->daemon);
}

/* Passes queued HTTP requests to their handlers, for at most about ROUTES_NS_PER_TURN. The
 * remaining requests wait for the next turn of the event loop, so that lease calls are not
 * delayed. */
static void run_routes(struct http *http)
{
    uint64_t until_ns = loop_clock_ns() + ROUTES_NS_PER_TURN;
    struct list *link;
    while ((link = list_pop(&http->queue)) != nullptr) {
        request_route(CONTAINER_OF(link, struct http_request, queue_link));
        if (loop_clock_ns() >= until_ns) {
            return;
        }
    }
}

/* Requests are not queued in the order of their arrival. But once no input is left, all that
 * arrived before a queued request is queued too. When those are routed, routed_number moves on. */
static void note_progress(struct http *http)
{
    const struct list *link = list_first(&http->queue);
    uint64_t next = link != nullptr
                        ? CONTAINER_OF_CONST(link, struct http_request, queue_link)->number
                        : UINT64_MAX;
    if (next <= http->read_number) {
        return;
    }
    http->routed_number = http->read_number;
    if (http->read_number < http->queued_number && has_read_all(http)) {
        http->read_number = http->queued_number;
        http->routed_number = link == nullptr ? http->read_number : http->routed_number;
    }
}

static bool has_read_all(const struct http *http)
{
    MHD_UNSIGNED_LONG_LONG wait_ms = 0;
    struct epoll_event event;
    return !http->has_work && MHD_get_timeout(http->daemon, &wait_ms) == MHD_NO &&
           epoll_wait(http->epoll_fd, &event, 1, 0) == 0;
}

static struct http_request *first_of(const struct list *requests)
{
    struct list *link = list_first(requests);
    return link == nullptr ? nullptr : CONTAINER_OF(link, struct http_request, link);
}

static uint64_t first_deadline_ns(const struct list *requests)
{
    return list_empty(requests) ? UINT64_MAX : first_of(requests)->deadline_ns;
}

static void on_poll_closed(uv_handle_t *handle)
{
    struct http *http = handle->data;
    close_on_fork_remove(http->listener.fd);
    (void)shutdown(http->listener.fd, SHUT_RDWR); /* also affects a forked child's copy */
    (void)close(http->listener.fd);
    MHD_stop_daemon(http->daemon);
    (void)close(http->epoll_fd);
    CHECK(http->held_count == 0 && http->uploads_len == 0 && http->backlogs_len == 0);
    CHECK(http->stats.connections == 0 && http->stats.streams == 0);
    CHECK(http->bodies_len == 0 && http->held_bodies_len == 0);
    loop_timer_destroy(http->timer);
    void (*cb)(void *ctx) = http->on_closed;
    void *ctx = http->closed_ctx;
    free_server(http);
    cb(ctx);
}
