/* The HTTP server of a node: libmicrohttpd on the node's loop, without a thread.
 *
 * It accepts GET and HEAD, finds the route of a path and applies the guard (guard.h) to routes that
 * show names. A route answers in one of three ways:
 *
 *   on_request ──► http_reply                                   at once
 *              ──► http_defer ──► http_reply                    later
 *              ──► http_stream_open ──► http_stream_write ... ──► http_stream_end
 *
 * A request belongs to its route until the route calls http_reply or http_stream_end, or until the
 * server calls on_gone. None of the functions here calls a route back before it returns, so they
 * may be called from any callback on the loop. */
#ifndef NODE_API_HTTP_HTTP_H_
#define NODE_API_HTTP_HTTP_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/slice.h"
#include "fsm/base/status.h"
#include "node/os/loop.h"

#define HTTP_WHY_LEN 512u

#define HTTP_CONNECTIONS_MAX 1100u
#define HTTP_REQUEST_MS      10000u /* to send a request, to be answered, and to read the reply */
#define HTTP_HEAD_LEN_MAX    16384u /* the request line and the headers */
#define HTTP_FIELDS_MAX      200u   /* headers, cookies and query parameters together */
#define HTTP_STREAMS_MAX     32u
#define HTTP_BODY_LEN_MAX    (4u * 1024u * 1024u) /* of a reply */
#define HTTP_BACKLOG_LEN_MAX (1024u * 1024u)      /* of a stream: written and not yet sent */

#define HTTP_TYPE_TEXT "text/plain; charset=utf-8"

struct http;
struct http_request;

struct http_config {
    const char *listen;        /* IP:PORT; port 0 picks a free one */
    const char *password_file; /* "": none */
    const char *hosts;         /* borrowed until it is closed; names separated by commas */
    uint32_t connections_max;
    uint32_t request_ms; /* 0: HTTP_REQUEST_MS */
};

struct http_route {
    const char *path; /* static; matched whole, without the query */
    bool is_public;   /* it shows no key, owner or namespace, so the guard does not apply */
    void (*on_request)(void *ctx, struct http_request *request);
    void *ctx;
};

struct http_reply {
    unsigned code;
    const char *type;  /* Content-Type */
    struct slice body; /* copied; at most HTTP_BODY_LEN_MAX */
};

/* For a request that outlives on_request. */
struct http_callbacks {
    void *ctx;

    /* The request is over and must not be used any more: the client has hung up, a deferred reply
     * took too long, a stream was read too slowly, or the server closes. */
    void (*on_gone)(void *ctx);

    /* So many more bytes of a stream have left its backlog. May be NULL. */
    void (*on_sent)(void *ctx, size_t len);
};

struct http_stats {
    uint64_t connections; /* gauge */
    uint64_t streams;     /* gauge */
    uint64_t requests;
    uint64_t denied;  /* by the guard */
    uint64_t dropped; /* connections closed at their deadline, or to make room */
};

/* Reads the password file and listens. On failure `out_why` has a sentence; IN_USE: the port is
 * taken. */
NODISCARD enum status http_open(struct loop *loop, const struct http_config *config,
                                char out_why[HTTP_WHY_LEN], struct http **out_http);

/* What http_open would say, leaving nothing open. */
NODISCARD enum status http_check(const struct http_config *config, char out_why[HTTP_WHY_LEN]);

/* Calls on_gone for every request that a route still has, before it returns; after that no route is
 * called. `cb` follows later, when the server is freed. Not from within a route's callback. */
void http_close(struct http *http, void (*cb)(void *ctx), void *ctx);

/* The route is copied. */
void http_add_route(struct http *http, const struct http_route *route);

/* IP:PORT, with the port that was picked. */
const char *http_address(const struct http *http);

void http_stats(const struct http *http, struct http_stats *out_stats);

/* --- for routes */

/* A parameter of the query, percent-decoded; empty if it has no value. False if it is absent. Valid
 * as long as the request. */
bool http_query(const struct http_request *request, const char *name, struct slice *out_value);

/* A header of the request, or NULL. Valid as long as the request. */
const char *http_header(const struct http_request *request, const char *name);

/* Answers and ends the request. Every reply forbids caching, framing, type sniffing and content
 * from other hosts; the last also forbids inline scripts and styles. */
void http_reply(struct http_request *request, const struct http_reply *reply);

/* The same with a line of plain text; the newline is added. */
void http_reply_text(struct http_request *request, unsigned code, const char *line);

/* Inside on_request: http_reply follows later. */
void http_defer(struct http_request *request, const struct http_callbacks *callbacks);

/* Inside on_request or after http_defer: answers 200 with server-sent events. False: the request is
 * answered and over, without on_gone, since it was a HEAD or there are too many streams. The server
 * sends a comment into a silent stream every 10 s, which finds clients that have hung up. */
NODISCARD bool http_stream_open(struct http_request *request,
                                const struct http_callbacks *callbacks);

/* Queues whole events. Beyond HTTP_BACKLOG_LEN_MAX the stream is cut, and on_gone follows. */
void http_stream_write(struct http_request *request, struct slice events);

/* Ends the request; what is queued is still sent. */
void http_stream_end(struct http_request *request);

#endif
