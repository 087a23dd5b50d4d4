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

/* Lives as long as its connection, and serves each of its requests in turn. */
struct http_request {
    struct http *http;
    struct MHD_Connection *connection;
    int fd;
    enum request_state state;
    struct list link;       /* in `timed`, `streams` or `dropped` */
    struct list queue_link; /* while it is queued */
    uint64_t deadline_ns;   /* of this state; of a stream: its next ping */
    bool is_suspended;
    bool is_head;
    bool was_served;
    struct slice ca;                 /* of a target in absolute form; else empty */
    const struct http_route *route;  /* NULL: its path has none */
    struct http_callbacks callbacks; /* zeroed unless a route keeps the request */
    struct MHD_Response *response;   /* owned; until libmicrohttpd asks for it */
    unsigned code;
    size_t body_len;    /* counted in `bodies_len` */
    struct buf backlog; /* of a stream */
    bool has_sent;      /* a stream, since its last ping */
    size_t ping_len;    /* at the front of the backlog, and none of the route's bytes */
};

struct http {
    struct loop *loop;
    struct MHD_Daemon *daemon;
    uv_poll_t poll; /* of the daemon's epoll descriptor */
    struct loop_timer *timer;
    int listen_fd;
    char address[ADDRESS_TEXT_LEN];
    struct http_guard guard;
    uint32_t connections_max;
    uint64_t request_ns;
    struct http_route routes[HTTP_ROUTES_MAX];
    unsigned route_count;
    struct list timed;   /* by deadline */
    struct list streams; /* by their next ping */
    struct list dropped;
    struct list queue;
    size_t bodies_len; /* of replies that are not sent yet */
    bool has_work;     /* MHD_run() is due although no descriptor says so */
    bool is_closing;
    struct http_stats stats;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

/* --- http.c */

/* libmicrohttpd runs soon, in this turn or the next. */
void http_wake(struct http *http);

/* --- request.c */

/* Callbacks of libmicrohttpd; `ctx` is the server. */
void request_on_connection(void *ctx, struct MHD_Connection *connection, void **socket_ctx,
                           enum MHD_ConnectionNotificationCode code);
enum MHD_Result request_on_access(void *ctx, struct MHD_Connection *connection, const char *path,
                                  const char *method, const char *version, const char *upload,
                                  size_t *upload_len, void **request_ctx);
void request_on_completed(void *ctx, struct MHD_Connection *connection, void **request_ctx,
                          enum MHD_RequestTerminationCode code);

/* Hands a queued request to its route, or refuses it. */
void request_route(struct http_request *request);

/* Its deadline has passed. */
void request_expire(struct http_request *request);

/* Changes the state and starts the time for it. */
void request_enter(struct http_request *request, enum request_state state);

void request_suspend(struct http_request *request);
void request_resume(struct http_request *request);

/* Takes the response, adds the headers that all have, and lets libmicrohttpd fetch it. */
void request_respond(struct http_request *request, struct MHD_Response *response, unsigned code,
                     const char *type);

/* Ends the connection. A route that keeps the request hears of it later. */
void request_drop(struct http_request *request);

/* Calls on_gone if a route keeps the request. */
void request_take_back(struct http_request *request);

/* --- stream.c */

/* Its time for a ping has come. */
void stream_ping(struct http_request *request);

#endif
