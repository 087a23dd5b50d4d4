/* Handles one HTTP connection, from its accept through each request to its close.
 *
 * A full server closes the connection that has been in its current state for longest. A health
 * probe needs a connection for only a millisecond, so slow clients cannot lock it out. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>

#include "fsm/base/alloc.h"
#include "node/api/http/http_internal.h"
#include "node/os/close_on_fork.h"

#define BODIES_LEN_MAX (4 * (size_t)HTTP_BODY_LEN_MAX)
#define LINE_LEN       512u

/* The result of checking a request's headers. */
struct header_scan {
    unsigned host_count;
    const char *mistake; /* the message for a 400 reply; NULL if the headers are valid */
};

static void open_connection(struct http *http, struct MHD_Connection *connection,
                            void **socket_ctx);
static void close_connection(struct http_request *request);
static struct http_request *request_of(struct MHD_Connection *connection);
static bool is_head_too_large(const struct http_request *request);
static void refuse_large_head(struct http_request *request);
static const char *path_of_target(const char *target, struct slice *out_target_host);
static void check_head(struct http_request *request, const char *method, const char *version);
static enum MHD_Result on_header(void *ctx, enum MHD_ValueKind kind, const char *name,
                                 const char *value);
static bool is_host(struct slice text);
static struct slice without_trailing_blanks(const char *value);
static const struct http_route *find_route(const struct http *http, const char *path);
static void end_request(struct http_request *request);
static bool passes_guard(struct http_request *request);
static struct slice header_or_empty(const struct http_request *request, const char *name);
static void make_room_for_body(struct http *http, size_t len);
static void forget_reply(struct http_request *request);
static void add_header(struct MHD_Response *response, const char *name, const char *value);

bool http_query(const struct http_request *request, const char *name, struct slice *out_value)
{
    const char *value = NULL;
    size_t len = 0;
    if (MHD_lookup_connection_value_n(request->connection, MHD_GET_ARGUMENT_KIND, name,
                                      strlen(name), &value, &len) != MHD_YES) {
        return false;
    }
    *out_value = slice_from(value, len);
    return true;
}

const char *http_header(const struct http_request *request, const char *name)
{
    return MHD_lookup_connection_value(request->connection, MHD_HEADER_KIND, name);
}

void http_reply(struct http_request *request, const struct http_reply *reply)
{
    request->callbacks = (struct http_callbacks){0};
    if (request->state == REQUEST_STATE_DROPPED) {
        return;
    }
    CHECK(request->state == REQUEST_STATE_ROUTED && reply->body.len <= HTTP_BODY_LEN_MAX);
    make_room_for_body(request->http, reply->body.len);
    request->body_len = reply->body.len;
    request->http->bodies_len += reply->body.len;
    request_enter(request, REQUEST_STATE_REPLYING);
    void *body = (void *)(uintptr_t)reply->body.base; /* only read */
    request_respond(request,
                    MHD_create_response_from_buffer(reply->body.len, body, MHD_RESPMEM_MUST_COPY),
                    reply->code, reply->type);
}

void http_reply_text(struct http_request *request, unsigned code, const char *line)
{
    char text[LINE_LEN];
    (void)snprintf(text, sizeof text, "%.*s\n", (int)sizeof text - 2, line);
    http_reply(request, &(struct http_reply){code, HTTP_TYPE_TEXT, slice_text(text)});
}

void http_defer(struct http_request *request, const struct http_callbacks *callbacks)
{
    CHECK(request->state == REQUEST_STATE_ROUTED && callbacks->on_gone != NULL);
    request->callbacks = *callbacks;
}

void request_on_connection(void *ctx, struct MHD_Connection *connection, void **socket_ctx,
                           enum MHD_ConnectionNotificationCode code)
{
    if (code == MHD_CONNECTION_NOTIFY_STARTED) {
        open_connection(ctx, connection, socket_ctx);
    } else {
        close_connection(*socket_ctx);
    }
}

/* libmicrohttpd calls this when the headers have arrived, when the request is complete, and after
 * each resume. */
enum MHD_Result request_on_access(void *ctx, struct MHD_Connection *connection, const char *path,
                                  const char *method, const char *version, const char *upload,
                                  /* NOLINTNEXTLINE(readability-non-const-parameter) */
                                  size_t *upload_len, void **request_ctx)
{
    (void)upload;
    (void)upload_len;
    struct http *http = ctx;
    struct http_request *request = request_of(connection);
    if (request->state == REQUEST_STATE_DROPPED) {
        return MHD_NO;
    }
    if (*request_ctx == NULL) {
        *request_ctx = request;
        http->stats.requests++;
        if (is_head_too_large(request)) {
            refuse_large_head(request);
            return MHD_NO;
        }
        request->route = find_route(http, path_of_target(path, &request->target_host));
        check_head(request, method, version);
    } else if (request->state == REQUEST_STATE_READING) {
        request_enter(request, REQUEST_STATE_QUEUED);
        list_append(&http->queue, &request->queue_link);
        request_suspend(request);
    }
    if (request->response == NULL) {
        return MHD_YES;
    }
    struct MHD_Response *response = request->response;
    request->response = NULL;
    enum MHD_Result result = MHD_queue_response(connection, request->code, response);
    MHD_destroy_response(response);
    return result;
}

void request_on_completed(void *ctx, struct MHD_Connection *connection, void **request_ctx,
                          enum MHD_RequestTerminationCode code)
{
    (void)ctx;
    (void)request_ctx;
    (void)code;
    struct http_request *request = request_of(connection);
    end_request(request);
    request->was_served = true;
    if (request->state != REQUEST_STATE_DROPPED) {
        request_enter(request, REQUEST_STATE_READING);
    }
}

void request_route(struct http_request *request)
{
    const struct http_route *route = request->route;
    CHECK(request->state == REQUEST_STATE_QUEUED);
    request_enter(request, REQUEST_STATE_ROUTED);
    if (route == NULL) {
        http_reply_text(request, MHD_HTTP_NOT_FOUND,
                        "No such page. There are /, /livez, /readyz and /metrics.");
    } else if (route->is_public || passes_guard(request)) {
        route->on_request(route->ctx, request);
    }
    CHECK(request->state != REQUEST_STATE_ROUTED || request->callbacks.on_gone != NULL);
}

void request_expire(struct http_request *request)
{
    if (request->state == REQUEST_STATE_ROUTED) {
        request_take_back(request);
        http_reply_text(request, MHD_HTTP_SERVICE_UNAVAILABLE, "The node had no answer in time.");
        return;
    }
    bool is_idle = request->state == REQUEST_STATE_READING && request->was_served;
    request->http->stats.dropped += is_idle ? 0 : 1;
    request_drop(request);
}

void request_enter(struct http_request *request, enum request_state state)
{
    struct http *http = request->http;
    http->stats.streams -= request->state == REQUEST_STATE_STREAMING ? 1 : 0;
    http->stats.streams += state == REQUEST_STATE_STREAMING ? 1 : 0;
    request->state = state;
    list_remove(&request->link);
    list_remove(&request->queue_link);
    bool streams = state == REQUEST_STATE_STREAMING;
    request->deadline_ns = loop_now_ns(http->loop) + http->request_ns;
    list_append(state == REQUEST_STATE_DROPPED ? &http->dropped
                : streams                      ? &http->streams
                                               : &http->timed,
                &request->link);
}

void request_suspend(struct http_request *request)
{
    CHECK(!request->is_suspended);
    request->is_suspended = true;
    MHD_suspend_connection(request->connection);
}

void request_resume(struct http_request *request)
{
    if (request->is_suspended) {
        request->is_suspended = false;
        MHD_resume_connection(request->connection);
        http_wake(request->http);
    }
}

void request_respond(struct http_request *request, struct MHD_Response *response, unsigned code,
                     const char *type)
{
    CHECK(response != NULL && request->response == NULL);
    add_header(response, "Content-Type", type);
    add_header(response, "Cache-Control", "no-store");
    add_header(response, "X-Content-Type-Options", "nosniff");
    add_header(response, "Content-Security-Policy",
               "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'; "
               "base-uri 'none'; form-action 'self'");
    if (code == MHD_HTTP_UNAUTHORIZED) {
        add_header(response, "WWW-Authenticate", "Basic realm=\"Tenure\", charset=\"UTF-8\"");
    } else if (code == MHD_HTTP_METHOD_NOT_ALLOWED) {
        add_header(response, "Allow", "GET, HEAD");
    }
    request->response = response;
    request->code = code;
    request_resume(request);
}

/* Ends the request's connection. libmicrohttpd has no function for that, so the socket is shut down
 * here, and libmicrohttpd closes the connection when it notices. */
void request_drop(struct http_request *request)
{
    (void)shutdown(request->fd, SHUT_RDWR);
    forget_reply(request);
    request_enter(request, REQUEST_STATE_DROPPED);
    request_resume(request);
    http_wake(request->http);
}

void request_take_back(struct http_request *request)
{
    struct http_callbacks callbacks = request->callbacks;
    request->callbacks = (struct http_callbacks){0};
    if (callbacks.on_gone != NULL) {
        callbacks.on_gone(callbacks.ctx);
    }
}

/* Sets up the state of a new connection. libmicrohttpd stops accepting at its limit, so when the
 * last slot is taken, the connection with the earliest deadline is dropped to free one. */
static void open_connection(struct http *http, struct MHD_Connection *connection, void **socket_ctx)
{
    struct http_request *request = xmalloc(sizeof *request);
    *request = (struct http_request){
        .http = http,
        .connection = connection,
        .fd = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd,
    };
    list_init(&request->link);
    list_init(&request->queue_link);
    buf_init(&request->backlog, HTTP_BACKLOG_LEN_MAX);
    close_on_fork_add(request->fd);
    *socket_ctx = request;
    if (++http->stats.connections == http->connections_max && !list_empty(&http->timed)) {
        http->stats.dropped++;
        request_drop(CONTAINER_OF(list_first(&http->timed), struct http_request, link));
    }
    request_enter(request, REQUEST_STATE_READING);
}

static void close_connection(struct http_request *request)
{
    struct http *http = request->http;
    end_request(request);
    request_enter(request, REQUEST_STATE_DROPPED);
    list_remove(&request->link);
    close_on_fork_remove(request->fd);
    free(request);
    http->stats.connections--;
    http_wake(http); /* libmicrohttpd resumes accepting only in its next run */
}

static struct http_request *request_of(struct MHD_Connection *connection)
{
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_SOCKET_CONTEXT)->socket_context;
}

static bool is_head_too_large(const struct http_request *request)
{
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(request->connection, MHD_CONNECTION_INFO_REQUEST_HEADER_SIZE);
    int field_count = MHD_get_connection_values(
        request->connection, MHD_HEADER_KIND | MHD_COOKIE_KIND | MHD_GET_ARGUMENT_KIND, NULL, NULL);
    return info->header_size > HTTP_HEAD_LEN_MAX || field_count > (int)HTTP_FIELDS_MAX;
}

/* Refuses a request whose headers are too large, by writing a 431 reply directly to the socket.
 * libmicrohttpd would build the reply in the memory that the request has left over, and silently
 * closes the connection if that is too little. */
static void refuse_large_head(struct http_request *request)
{
    static const char reply[] = "HTTP/1.1 431 Request Header Fields Too Large\r\n"
                                "Connection: close\r\nContent-Length: 0\r\n\r\n";
    (void)send(request->fd, reply, sizeof reply - 1, MSG_NOSIGNAL | MSG_DONTWAIT);
}

/* Returns the path of a request target. If the target is an absolute URL, which a server must
 * accept, *out_target_host receives its host and port, which replace the Host header (RFC
 * 9112, 3.2.2). */
static const char *path_of_target(const char *target, struct slice *out_target_host)
{
    *out_target_host = (struct slice){0};
    if (strncasecmp(target, "http://", 7) != 0 && strncasecmp(target, "https://", 8) != 0) {
        return target;
    }
    const char *target_host = strchr(target, '/') + 2;
    const char *path = strchrnul(target_host, '/');
    *out_target_host = slice_from(target_host, (size_t)(path - target_host));
    return path[0] == '\0' ? "/" : path;
}

/* Validates the method and headers, and answers 405 or 400 if they are unacceptable. A reply at
 * this stage makes libmicrohttpd close the connection without reading a body. */
static void check_head(struct http_request *request, const char *method, const char *version)
{
    struct header_scan scan = {0};
    (void)MHD_get_connection_values(request->connection, MHD_HEADER_KIND, on_header, &scan);
    /* RFC 9112, 3.2 requires a Host everywhere, but health checks of load balancers often lack it.
     */
    bool needs_host = strcmp(version, MHD_HTTP_VERSION_1_0) != 0 &&
                      (request->route == NULL || !request->route->is_public);
    if (scan.host_count > 1 || (scan.host_count == 0 && needs_host)) {
        scan.mistake = "A request must have one Host header.";
    } else if (request->target_host.base != NULL &&
               (request->target_host.len == 0 || !is_host(request->target_host))) {
        scan.mistake = "The host in the request's target is malformed.";
    }
    request->is_head = strcmp(method, "HEAD") == 0;
    if (!request->is_head && strcmp(method, "GET") != 0) {
        request_enter(request, REQUEST_STATE_ROUTED);
        http_reply_text(request, MHD_HTTP_METHOD_NOT_ALLOWED, "Only GET and HEAD are allowed.");
    } else if (scan.mistake != NULL) {
        request_enter(request, REQUEST_STATE_ROUTED);
        http_reply_text(request, MHD_HTTP_BAD_REQUEST, scan.mistake);
    }
}

static enum MHD_Result on_header(void *ctx, enum MHD_ValueKind kind, const char *name,
                                 const char *value)
{
    (void)kind;
    struct header_scan *scan = ctx;
    struct slice text = without_trailing_blanks(value);
    bool is_host_header = strcasecmp(name, "Host") == 0;
    scan->host_count += is_host_header ? 1 : 0;
    if (name[0] == '\0' || strpbrk(name, " \t\r") != NULL || strchr(value, '\r') != NULL) {
        scan->mistake = "A header is malformed."; /* RFC 9112, 2.2 and 5.1 */
    } else if (is_host_header && !is_host(text)) {
        scan->mistake = "The Host header is malformed.";
    } else if (strcasecmp(name, "Transfer-Encoding") == 0 ||
               (strcasecmp(name, "Content-Length") == 0 &&
                (text.len == 0 || strspn(value, "0") != text.len))) {
        scan->mistake = "A request must not have a body.";
    }
    return MHD_YES;
}

/* Returns true if `text` has only characters allowed in a host and port (RFC 3986, 3.2.2). */
static bool is_host(struct slice text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.base[i] <= ' ' || text.base[i] > '~' ||
            strchr("\"#/<>?@\\^`{|}", text.base[i]) != NULL) {
            return false;
        }
    }
    return true;
}

/* Returns a header's value without trailing spaces and tabs. libmicrohttpd keeps them, although
 * they are not part of the value (RFC 9112, 5.1). */
static struct slice without_trailing_blanks(const char *value)
{
    size_t len = strlen(value);
    while (len > 0 && (value[len - 1] == ' ' || value[len - 1] == '\t')) {
        len--;
    }
    return slice_from(value, len);
}

static const struct http_route *find_route(const struct http *http, const char *path)
{
    for (unsigned i = 0; i < http->route_count; i++) {
        if (strcmp(http->routes[i].path, path) == 0) {
            return &http->routes[i];
        }
    }
    return NULL;
}

static void end_request(struct http_request *request)
{
    request_take_back(request);
    forget_reply(request);
}

/* Returns true if the request may access its route, judged by its Host header and password.
 * Otherwise answers the request with 401 or 403, and returns false. */
static bool passes_guard(struct http_request *request)
{
    struct slice host =
        request->target_host.len > 0 ? request->target_host : header_or_empty(request, "Host");
    switch (
        guard_validate(&request->http->guard, host, header_or_empty(request, "Authorization"))) {
    case GUARD_VERDICT_ALLOWED:
        return true;
    case GUARD_VERDICT_FOREIGN_HOST:
        http_reply_text(request, MHD_HTTP_FORBIDDEN,
                        "This node does not know the host name in the address. Use its IP "
                        "address, or add the name to --http-hosts.");
        break;
    case GUARD_VERDICT_NO_PASSWORD_SET:
        http_reply_text(request, MHD_HTTP_FORBIDDEN,
                        "This page shows keys and owners, so beyond loopback it needs a password. "
                        "Start the node with --http-password-file FILE.");
        break;
    case GUARD_VERDICT_WRONG_PASSWORD:
        http_reply_text(request, MHD_HTTP_UNAUTHORIZED,
                        "Enter the password from --http-password-file, with any user name.");
        break;
    }
    request->http->stats.denied++;
    return false;
}

static struct slice header_or_empty(const struct http_request *request, const char *name)
{
    const char *value = http_header(request, name);
    return without_trailing_blanks(value != NULL ? value : "");
}

/* Drops the connections with the oldest unsent replies until a body of `len` bytes fits below
 * BODIES_LEN_MAX. */
static void make_room_for_body(struct http *http, size_t len)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &http->timed)
    {
        struct http_request *request = CONTAINER_OF(link, struct http_request, link);
        if (http->bodies_len + len <= BODIES_LEN_MAX) {
            return;
        }
        if (request->body_len > 0) {
            http->stats.dropped++;
            request_drop(request);
        }
    }
}

static void forget_reply(struct http_request *request)
{
    if (request->response != NULL) {
        MHD_destroy_response(request->response);
        request->response = NULL;
    }
    request->http->bodies_len -= request->body_len;
    request->body_len = 0;
    buf_deinit(&request->backlog);
    buf_init(&request->backlog, HTTP_BACKLOG_LEN_MAX);
}

static void add_header(struct MHD_Response *response, const char *name, const char *value)
{
    CHECK(MHD_add_response_header(response, name, value) == MHD_YES);
}
