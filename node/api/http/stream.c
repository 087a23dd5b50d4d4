/* Server-sent events. A stream with nothing to send is suspended, or libmicrohttpd would ask for
 * more without a pause. A suspended socket is not polled, so a periodic ping has to detect a client
 * that has hung up; it also keeps proxies from closing a silent stream. */
#include <poll.h>
#include <string.h>

#include "fsm/base/units.h"
#include "node/api/http/http_internal.h"

#define TYPE_EVENTS "text/event-stream"
#define PING        ":\n\n"

/* The size of the buffer through which libmicrohttpd reads an event stream. It is used only for
 * HTTP/1.0 clients, which have no chunked encoding. */
#define BLOCK_LEN 4096u

/* The limit on the backlogs of all streams together. */
#define BACKLOGS_LEN_MAX (64 * (size_t)HTTP_BACKLOG_LEN_MAX)

/* The backlog that a page's stream may have even when the node is short of memory. */
#define PAGE_BACKLOG_LEN_MIN (64 * KIB)

static bool has_room_for_stream(struct http *http);
static ssize_t on_read(void *ctx, uint64_t position, char *out, size_t len_max);

bool http_stream_open(struct http_request *request, const struct http_callbacks *callbacks)
{
    CHECK(callbacks->on_gone != nullptr);
    if (request->is_head || request->state == REQUEST_STATE_DROPPED) {
        http_reply(request, &(struct http_reply){.code = MHD_HTTP_OK, .type = TYPE_EVENTS});
        return false;
    }
    if (!request->is_held && !has_room_for_stream(request->http)) {
        http_reply_text(request, MHD_HTTP_SERVICE_UNAVAILABLE,
                        "Too many streams are open on this node. Close one, or use another node.");
        return false;
    }
    CHECK(request->state == REQUEST_STATE_ROUTED || request->state == REQUEST_STATE_HELD);
    request->callbacks = *callbacks;
    request->has_sent = true;
    request->ping_len = 0;
    request_enter(request, REQUEST_STATE_STREAMING);
    struct MHD_Response *response =
        MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, BLOCK_LEN, on_read, request, nullptr);
    CHECK(response != nullptr);
    CHECK(MHD_add_response_header(response, "X-Accel-Buffering", "no") == MHD_YES); /* for nginx */
    request_respond(request, response, MHD_HTTP_OK, TYPE_EVENTS);
    return true;
}

void http_stream_write(struct http_request *request, struct slice events)
{
    if (request->state == REQUEST_STATE_DROPPED) {
        return;
    }
    CHECK(request->state == REQUEST_STATE_STREAMING);
    struct http *http = request->http;
    size_t len_before = request->backlog.len;
    buf_append(&request->backlog, events.base, events.len);
    http->backlogs_len += request->backlog.len - len_before;
    client_memory_add(http->memory, CLIENT_USE_OUTPUT, request->backlog.len - len_before);
    client_memory_fit_socket(http->memory, request->client_fd, &request->socket_len);
    /* The dispatcher paces the streams of held requests, but nothing paces those of pages. */
    bool lacks_memory = !request->is_held && len_before > PAGE_BACKLOG_LEN_MIN &&
                        !client_memory_has_room(http->memory, CLIENT_USE_OUTPUT);
    if (lacks_memory || buf_overflown(&request->backlog) || http->backlogs_len > BACKLOGS_LEN_MAX) {
        http->stats.dropped++;
        request_drop(request);
    } else {
        request_resume(request);
    }
}

void http_stream_end(struct http_request *request)
{
    request->callbacks = (struct http_callbacks){0};
    if (request->state != REQUEST_STATE_DROPPED) {
        CHECK(request->state == REQUEST_STATE_STREAMING);
        request_enter(request, REQUEST_STATE_REPLYING);
        request_resume(request);
    }
}

bool stream_has_hung_up(const struct http_request *request)
{
    struct pollfd socket = {.fd = request->socket.fd, .events = POLLRDHUP};
    return poll(&socket, 1, 0) > 0;
}

void stream_ping(struct http_request *request)
{
    bool is_stuck = request->backlog.len > 0 && !request->has_sent;
    if (is_stuck || stream_has_hung_up(request)) {
        request->http->stats.dropped += is_stuck ? 1 : 0;
        request_drop(request);
        return;
    }
    request_enter(request, REQUEST_STATE_STREAMING);
    request->has_sent = false;
    if (request->backlog.len == 0) {
        request->ping_len = sizeof PING - 1;
        http_stream_write(request, slice_text(PING));
    }
}

/* Returns true if another stream may be opened; streams may use at most half of the connections.
 * First drops the streams whose clients have hung up, since each reload of a page leaves one
 * behind. */
static bool has_room_for_stream(struct http *http)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &http->streams)
    {
        struct http_request *request = CONTAINER_OF(link, struct http_request, link);
        if (!request->is_held && stream_has_hung_up(request)) {
            request_drop(request);
        }
    }
    return http_has_room_to_hold(http, http->connections_max) &&
           http->stats.streams - http->held_stream_count <
               min_u64(HTTP_STREAMS_MAX, http->connections_max / 2);
}

static ssize_t on_read(void *ctx, uint64_t, char *out, size_t len_max)
{
    struct http_request *request = ctx;
    if (request->state == REQUEST_STATE_DROPPED) {
        return MHD_CONTENT_READER_END_WITH_ERROR;
    }
    size_t len = min_u64(request->backlog.len, len_max);
    if (len == 0 && request->state != REQUEST_STATE_STREAMING) {
        return MHD_CONTENT_READER_END_OF_STREAM;
    }
    if (len == 0) {
        request_suspend(request);
        return 0;
    }
    memcpy(out, request->backlog.base, len);
    buf_consume(&request->backlog, len);
    request->http->backlogs_len -= len;
    client_memory_remove(request->http->memory, CLIENT_USE_OUTPUT, len);
    if (request->backlog.len == 0) { /* an idle stream keeps no memory from a burst */
        buf_deinit(&request->backlog);
        buf_init(&request->backlog, HTTP_BACKLOG_LEN_MAX);
    }
    request->has_sent = true;
    size_t ping_len = min_u64(request->ping_len, len);
    request->ping_len -= ping_len;
    if (request->callbacks.on_sent != nullptr && len > ping_len) {
        request->callbacks.on_sent(request->callbacks.ctx, len - ping_len);
    }
    return (ssize_t)len;
}
