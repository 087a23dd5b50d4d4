/* What the parts of the HTTP server share: the server, and one connection with its request.
 *
 *   accepted ──► READING ──► QUEUED ──► ROUTED ──► REPLYING ──► READING ...
 *                                          └─────► STREAMING
 *   from any state: DROPPED, until libmicrohttpd has closed the socket
 *
 * libmicrohttpd has the connection suspended while it is QUEUED or ROUTED, and while a stream has
 * nothing to send. So routes run outside MHD_run(), a few in each turn of the loop, however many
 * requests arrive at once. */
#ifndef NODE_API_HTTP_HTTP_INTERNAL_H_
#define NODE_API_HTTP_HTTP_INTERNAL_H_

#include <microhttpd.h>
#include <uv.h>

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "node/api/http/guard.h"
#include "node/api/http/http.h"
#include "node/os/address.h"

#define HTTP_ROUTES_MAX 32u

enum request_state {
    REQUEST_STATE_READING,
    REQUEST_STATE_QUEUED,
    REQUEST_STATE_ROUTED,
    REQUEST_STATE_REPLYING,
    REQUEST_STATE_STREAMING,
    REQUEST_STATE_DROPPED,
};

/* The state of one connection and its current request. The struct lives as long as the connection,
 * and is reused for each of its requests. */
struct http_request {
    struct http *http;
    struct MHD_Connection *connection;
    int fd;
    enum request_state state;

    /* Links the connection into one of the server's lists, by its state: `streams` if it is
     * streaming, `dropped` if it was shut down, and otherwise `timed`. */
    struct list link;

    /* Links the request into the server's queue while it waits to be passed to its handler. */
    struct list queue_link;

    /* When the request's current state times out. For an event stream, when its next keep-alive
     * ping is due. */
    uint64_t deadline_ns;

    bool is_suspended;
    bool is_head;
    bool was_served;
    struct slice target_host;       /* host and port of an absolute request URL; otherwise empty */
    const struct http_route *route; /* NULL if no route matches the request's path */

    /* The callbacks of the handler that deferred its reply or opened a stream; otherwise zeroed. */
    struct http_callbacks callbacks;

    struct MHD_Response *response; /* owned; the prepared reply, until libmicrohttpd fetches it */
    unsigned code;
    size_t body_len;    /* size of the reply's body, included in http->bodies_len */
    struct buf backlog; /* a stream's events that have not been sent yet */

    /* True if the event stream has sent bytes since its last keep-alive check. */
    bool has_sent;

    /* The length of a keep-alive ping at the front of the stream's unsent output. These bytes are
     * not reported to the handler's on_sent callback, since the handler did not write them. */
    size_t ping_len;
};

struct http {
    struct loop *loop;
    struct MHD_Daemon *daemon;
    uv_poll_t poll; /* polls libmicrohttpd's epoll descriptor */
    struct loop_timer *timer;
    int listen_fd;
    char address[ADDRESS_TEXT_LEN];
    struct http_guard guard;
    uint32_t connections_max;
    uint64_t request_ns;
    struct http_route routes[HTTP_ROUTES_MAX];
    unsigned route_count;

    /* The connections that have a timeout running, in order of deadline: all but event streams and
     * those already shut down. */
    struct list timed;

    /* The connections with an event stream, in the order of their next keep-alive ping. */
    struct list streams;

    struct list dropped;
    struct list queue;
    size_t bodies_len; /* total bytes in the bodies of replies not yet sent */

    /* True if libmicrohttpd must be run (MHD_run()) even though no socket is ready. */
    bool has_work;

    bool is_closing;
    struct http_stats stats;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

/* --- http.c */

/* Makes the event loop run libmicrohttpd (MHD_run()) in this turn or the next. */
void http_wake(struct http *http);

/* --- request.c */

/* Called by libmicrohttpd when a connection opens or closes. Here and in the two callbacks below,
 * `ctx` is the `struct http`. */
void request_on_connection(void *ctx, struct MHD_Connection *connection, void **socket_ctx,
                           enum MHD_ConnectionNotificationCode code);
enum MHD_Result request_on_access(void *ctx, struct MHD_Connection *connection, const char *path,
                                  const char *method, const char *version, const char *upload,
                                  size_t *upload_len, void **request_ctx);
void request_on_completed(void *ctx, struct MHD_Connection *connection, void **request_ctx,
                          enum MHD_RequestTerminationCode code);

/* Passes a queued request to the handler for its path. Answers with an error instead if there is no
 * such handler, or if the request's Host header or password is refused. */
void request_route(struct http_request *request);

/* Handles a request whose deadline has passed: answers 503 if a route was still working on it, and
 * otherwise drops the connection. */
void request_expire(struct http_request *request);

/* Moves the request to `state` and restarts its timeout. */
void request_enter(struct http_request *request, enum request_state state);

void request_suspend(struct http_request *request);
void request_resume(struct http_request *request);

/* Takes ownership of `response`, adds the headers common to all replies, and resumes the connection
 * so that libmicrohttpd fetches and sends it. */
void request_respond(struct http_request *request, struct MHD_Response *response, unsigned code,
                     const char *type);

/* Shuts the request's connection down. If a route's handler is still working on the request, its
 * on_gone callback is called later. */
void request_drop(struct http_request *request);

/* Takes the request away from a handler that deferred its reply or opened a stream, and tells the
 * handler by calling its on_gone callback. Does nothing if no handler holds the request. */
void request_take_back(struct http_request *request);

/* --- stream.c */

/* Does the periodic keep-alive check of an event stream. Drops the connection if the client has
 * hung up or stopped reading. Otherwise, if no output is queued, queues a ping: an empty
 * server-sent event comment. */
void stream_ping(struct http_request *request);

#endif
