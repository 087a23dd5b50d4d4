/* Judges a request by its request line and headers: their size and syntax, and the guard. */
#include <string.h>
#include <strings.h>
#include <sys/socket.h>

#include "fsm/base/digits.h"
#include "node/api/http/http_internal.h"

/* The result of checking a request's headers. */
struct header_scan {
    struct slice host; /* the value of a Host header */
    unsigned host_count;
    unsigned authorization_count;
    unsigned length_count; /* headers that say where the body ends */
    bool is_chunked;
    bool is_unreadable; /* the body's length is malformed, or its transfer coding is unknown */
    uint64_t body_len;
    const char *mistake; /* the message for a 400 reply; NULL if the headers are valid */
};

static bool is_head_too_large(const struct http_request *request);
static void refuse_large_head(struct http_request *request);
static const char *path_of_target(const char *target, struct slice *out_target_host);
static void check_head(struct http_request *request, const char *version);
static enum MHD_Result on_header(void *ctx, enum MHD_ValueKind kind, const char *name,
                                 const char *value);
static bool is_host(struct slice text);
static struct slice without_trailing_blanks(const char *value);
static const struct http_route *find_route(const struct http *http, const char *path);
static struct slice header_or_empty(const struct http_request *request, const char *name);

bool head_check(struct http_request *request, const char *target, const char *version)
{
    if (!request_line_add_query(request) || is_head_too_large(request)) {
        refuse_large_head(request);
        return false;
    }
    const char *prefix = request->http->api.prefix;
    request->path = path_of_target(target, &request->target_host);
    request->is_api = prefix != nullptr && strncmp(request->path, prefix, strlen(prefix)) == 0;
    request->route = find_route(request->http, request->path);
    check_head(request, version);
    return true;
}

bool head_passes_guard(struct http_request *request)
{
    struct slice host = request->target_host.len > 0 ? request->target_host : request->host;
    if (!request->is_api) {
        return request->route->is_public ||
               page_login_passes(request, host, header_or_empty(request, "Authorization"));
    }
    if (!guard_is_other_site(&request->http->guard, host, header_or_empty(request, "Origin"),
                             header_or_empty(request, "Sec-Fetch-Site"))) {
        return true;
    }
    request->http->stats.denied++;
    request_refuse(request, MHD_HTTP_FORBIDDEN, "A page of another site may not call this API.");
    return false;
}

static bool is_head_too_large(const struct http_request *request)
{
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(request->connection, MHD_CONNECTION_INFO_REQUEST_HEADER_SIZE);
    int field_count = MHD_get_connection_values(
        request->connection, MHD_HEADER_KIND | MHD_COOKIE_KIND | MHD_GET_ARGUMENT_KIND, nullptr,
        nullptr);
    field_count -= request->has_stand_in ? 1 : 0;
    return info->header_size > HTTP_HEAD_LEN_MAX || field_count > (int)HTTP_FIELDS_MAX;
}

/* Refuses a request whose headers are too large, by writing a 431 reply directly to the socket.
 * libmicrohttpd would build the reply in the memory that the request has left over, and silently
 * closes the connection if that is too little. */
static void refuse_large_head(struct http_request *request)
{
    static const char reply[] = "HTTP/1.1 431 Request Header Fields Too Large\r\n"
                                "Connection: close\r\nContent-Length: 0\r\n\r\n";
    (void)send(request->socket.fd, reply, sizeof reply - 1, MSG_NOSIGNAL | MSG_DONTWAIT);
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

/* Validates the method and headers, and answers 405, 400 or 413 if they are unacceptable. A reply
 * at this stage makes libmicrohttpd close the connection without reading a body. */
static void check_head(struct http_request *request, const char *version)
{
    struct header_scan scan = {.host = slice_text("")};
    (void)MHD_get_connection_values(request->connection, MHD_HEADER_KIND, on_header, &scan);
    request->host = scan.host;
    /* RFC 9112, 3.2 requires a Host everywhere, but health checks of load balancers often lack it.
     */
    bool needs_host = strcmp(version, MHD_HTTP_VERSION_1_0) != 0 &&
                      (request->route == nullptr || !request->route->is_public);
    if (scan.host_count > 1 || (scan.host_count == 0 && needs_host)) {
        scan.mistake = "A request must have one Host header.";
    } else if (request->target_host.base != nullptr &&
               (request->target_host.len == 0 || !is_host(request->target_host))) {
        scan.mistake = "The host in the request's target is malformed.";
    } else if (!request->is_api && (scan.is_chunked || scan.is_unreadable || scan.body_len > 0)) {
        scan.mistake = "A request must not have a body.";
    } else if (request->is_api && (scan.length_count > 1 || scan.is_unreadable)) {
        scan.mistake = "A body needs either one Content-Length or Transfer-Encoding: chunked.";
    } else if (request->is_api && scan.authorization_count > 1) {
        scan.mistake = "A request must have one Authorization header.";
    }
    request->is_head = strcmp(request->method, "HEAD") == 0;
    if (!request->is_api && !request->is_head && strcmp(request->method, "GET") != 0) {
        http_reply_header(request, "Allow", "GET, HEAD");
        request_refuse(request, MHD_HTTP_METHOD_NOT_ALLOWED, "Only GET and HEAD are allowed.");
    } else if (scan.mistake != nullptr) {
        request_refuse(request, MHD_HTTP_BAD_REQUEST, scan.mistake);
    } else if (scan.body_len > HTTP_UPLOAD_LEN_MAX) {
        request_refuse_upload(request);
    }
}

static enum MHD_Result on_header(void *ctx, enum MHD_ValueKind, const char *name, const char *value)
{
    struct header_scan *scan = ctx;
    struct slice text = without_trailing_blanks(value);
    bool is_host_header = strcasecmp(name, "Host") == 0 && !request_line_is_stand_in(name);
    if (is_host_header) {
        scan->host = text;
        scan->host_count++;
    }
    if (name[0] == '\0' || strpbrk(name, " \t\r") != nullptr || strchr(value, '\r') != nullptr) {
        scan->mistake = "A header is malformed."; /* RFC 9112, 2.2 and 5.1 */
    } else if (is_host_header && !is_host(text)) {
        scan->mistake = "The Host header is malformed.";
    } else if (strcasecmp(name, "Transfer-Encoding") == 0) {
        scan->length_count++;
        scan->is_chunked = strcasecmp(value, "chunked") == 0;
        scan->is_unreadable = scan->is_unreadable || !scan->is_chunked;
    } else if (strcasecmp(name, "Content-Length") == 0) {
        uint64_t len = 0;
        scan->length_count++;
        scan->is_unreadable = !decimal_parse(text, &len) || scan->is_unreadable;
        scan->body_len = len > 0 ? len : scan->body_len;
    } else if (strcasecmp(name, "Authorization") == 0) {
        scan->authorization_count++;
    }
    return MHD_YES;
}

/* Returns true if `text` has only characters allowed in a host and port (RFC 3986, 3.2.2). */
static bool is_host(struct slice text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.base[i] <= ' ' || text.base[i] > '~' ||
            strchr("\"#/<>?@\\^`{|}", text.base[i]) != nullptr) {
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
    return nullptr;
}

static struct slice header_or_empty(const struct http_request *request, const char *name)
{
    const char *value = http_header(request, name);
    return without_trailing_blanks(value != nullptr ? value : "");
}
