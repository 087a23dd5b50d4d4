/* The changes of leases as server-sent events.
 *
 * All streams share one watch, which exists while at least one stream is open. They get at most one
 * message every EVENT_FEED_PERIOD_MS. A message counts every change, but lists only the first
 * EVENT_FEED_SHOWN_MAX of each kind, so that a flood of grants is cheap and does not hide a
 * takeover. The HTTP server ends a stream that is read too slowly. A stream has only the namespaces
 * that its caller may read, and ends when its token is revoked.
 *
 *   event: changes   {"changes": [...], "counts": {kind: count}}
 *   event: state     {"live": flag, "why": text}; first on a stream, and whenever the watch ends or
 *                    begins. Changes between the two are missed */
#ifndef NODE_API_DASHBOARD_EVENT_FEED_H_
#define NODE_API_DASHBOARD_EVENT_FEED_H_

#include "node/api/http/http.h"
#include "node/dispatch/dispatch.h"

#define EVENT_FEED_PERIOD_MS 100u
#define EVENT_FEED_SHOWN_MAX 16u

struct event_feed;

struct event_feed *event_feed_create(struct loop *loop, struct dispatch *dispatch,
                                     struct access *access);

/* Frees the feed. Aborts if a browser's event stream is still open, so call it after
 * http_close(). */
void event_feed_destroy(struct event_feed *feed);

/* Answers an HTTP request with a stream of this feed's server-sent events. A HEAD request, or one
 * that exceeds the limit on streams, is answered at once without a stream. Call it inside an HTTP
 * route's on_request callback. */
void event_feed_add(struct event_feed *feed, struct http_request *request);

#endif
