/* Registers the dashboard's routes, and serves the static files of its page. */
#include "node/api/dashboard/dashboard.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/api/dashboard/dashboard_json.h"
#include "node/api/dashboard/event_feed.h"
#include "node/api/dashboard/lease_search.h"
#include "node/api/dashboard/overview.h"
#include "node/api/dashboard/page_files.h"

struct dashboard {
    struct dispatch *dispatch;
    struct service_node node;
    struct lease_searches *searches; /* owned; runs the searches for leases and queues */
    struct event_feed *feed;         /* owned; streams lease changes at /api/events */

    /* A prepared HTTP reply for each static file of the web page, in the order of page_files(). */
    struct http_reply files[];
};

static void on_file(void *ctx, struct http_request *request);
static void on_overview(void *ctx, struct http_request *request);
static void on_leases(void *ctx, struct http_request *request);
static void on_queues(void *ctx, struct http_request *request);
static void on_shares(void *ctx, struct http_request *request);
static void on_events(void *ctx, struct http_request *request);

struct dashboard *dashboard_create(struct http *http, struct loop *loop, struct dispatch *dispatch,
                                   const struct service_node *node)
{
    size_t file_count = 0;
    const struct page_file *files = page_files(&file_count);
    struct dashboard *dashboard =
        xcalloc(1, sizeof *dashboard + file_count * sizeof dashboard->files[0]);
    dashboard->dispatch = dispatch;
    dashboard->node = *node;
    dashboard->searches = lease_searches_create(loop, dispatch, node->access);
    dashboard->feed = event_feed_create(loop, dispatch, node->access);
    for (size_t i = 0; i < file_count; i++) {
        dashboard->files[i] = (struct http_reply){200, files[i].type, files[i].bytes};
        http_add_route(http, &(struct http_route){.path = files[i].path,
                                                  .on_request = on_file,
                                                  .ctx = &dashboard->files[i]});
    }
    const struct http_route routes[] = {
        {.path = "/api/overview", .on_request = on_overview, .ctx = dashboard},
        {.path = "/api/leases", .on_request = on_leases, .ctx = dashboard->searches},
        {.path = "/api/queues", .on_request = on_queues, .ctx = dashboard->searches},
        {.path = "/api/shares", .on_request = on_shares, .ctx = dashboard->searches},
        {.path = "/api/events", .on_request = on_events, .ctx = dashboard->feed},
    };
    for (size_t i = 0; i < sizeof routes / sizeof routes[0]; i++) {
        http_add_route(http, &routes[i]);
    }
    return dashboard;
}

void dashboard_destroy(struct dashboard *dashboard)
{
    event_feed_destroy(dashboard->feed);
    lease_searches_destroy(dashboard->searches);
    free(dashboard);
}

static void on_file(void *ctx, struct http_request *request)
{
    http_reply(request, ctx);
}

static void on_overview(void *ctx, struct http_request *request)
{
    const struct dashboard *dashboard = ctx;
    dashboard_json_reply(request, overview_build(&dashboard->node, dashboard->dispatch));
}

static void on_leases(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_LEASES, request);
}

static void on_queues(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_QUEUES, request);
}

static void on_shares(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_SHARES, request);
}

static void on_events(void *ctx, struct http_request *request)
{
    event_feed_add(ctx, request);
}
