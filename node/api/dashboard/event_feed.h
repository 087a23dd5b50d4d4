/* The changes of leases as server-sent events.
 *
 * All streams share one watch, which lasts while any of them does, and one message every
 * EVENT_FEED_PERIOD_MS at most. A message counts every change, but shows only the first
 * EVENT_FEED_SHOWN_MAX of each kind: a flood of grants costs a counter, and hides no takeover. The
 * HTTP server ends a stream that is read too slowly.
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

struct event_feed *event_feed_create(struct loop *loop, struct dispatch *dispatch);

/* Only when no stream is open (CHECK), as after http_close. */
void event_feed_destroy(struct event_feed *feed);

/* Inside a route's on_request; makes a stream of it, or refuses it. */
void event_feed_add(struct event_feed *feed, struct http_request *request);

#endif
