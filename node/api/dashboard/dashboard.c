/* Registers the dashboard's routes, and serves the static files of its page. */
#include "node/api/dashboard/dashboard.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/api/access.h"
#include "node/api/dashboard/dashboard_json.h"
#include "node/api/dashboard/event_feed.h"
#include "node/api/dashboard/lease_search.h"
#include "node/api/dashboard/overview.h"
#include "node/api/dashboard/page_files.h"

struct dashboard {
    struct loop *loop;
    const struct history *history;
    struct dispatch *dispatch;
    struct service_node node;
    struct lease_searches *searches; /* owned; runs the searches for leases and queues */
    struct event_feed *feed;         /* owned; streams lease changes at /api/events */

    /* A prepared HTTP reply for each static file of the web page, in the order of page_files(). */
    struct http_reply files[];
};

/* The reply to /api/history while it is built. */
struct history_reply {
    const struct access *access;
    const struct caller *caller;
    json_t *samples;
    json_t *changes;
};

static void on_file(void *ctx, struct http_request *request);
static void on_overview(void *ctx, struct http_request *request);
static void on_history(void *ctx, struct http_request *request);
static void on_past_sample(void *ctx, const struct history_sample *sample);
static void on_past_change(void *ctx, const struct change *change, uint64_t ago_ms);
static void on_leases(void *ctx, struct http_request *request);
static void on_owners(void *ctx, struct http_request *request);
static void on_namespaces(void *ctx, struct http_request *request);
static void on_queues(void *ctx, struct http_request *request);
static void on_shares(void *ctx, struct http_request *request);
static void on_events(void *ctx, struct http_request *request);

struct dashboard *dashboard_create(struct http *http, struct loop *loop, struct dispatch *dispatch,
                                   const struct service_node *node, const struct history *history)
{
    size_t file_count = 0;
    const struct page_file *files = page_files(&file_count);
    struct dashboard *dashboard =
        xcalloc(1, sizeof *dashboard + file_count * sizeof dashboard->files[0]);
    dashboard->loop = loop;
    dashboard->history = history;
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
        {.path = "/api/history", .on_request = on_history, .ctx = dashboard},
        {.path = "/api/owners", .on_request = on_owners, .ctx = dashboard->searches},
        {.path = "/api/namespaces", .on_request = on_namespaces, .ctx = dashboard->searches},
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
    struct history_sample sample;
    history_read(dashboard->history, loop_now_ns(dashboard->loop), &sample);
    json_t *overview = overview_build(&dashboard->node, dashboard->dispatch, http_caller(request));
    dashboard_json_set(overview, "sample", dashboard_json_sample(&sample));
    dashboard_json_reply(request, overview);
}

static void on_history(void *ctx, struct http_request *request)
{
    const struct dashboard *dashboard = ctx;
    struct history_reply reply = {.access = dashboard->node.access,
                                  .caller = http_caller(request),
                                  .samples = json_array(),
                                  .changes = json_array()};
    history_visit(dashboard->history, loop_now_ns(dashboard->loop),
                  &(struct history_visitor){on_past_sample, on_past_change, &reply});
    json_t *object = json_object();
    dashboard_json_set(object, "samples", reply.samples);
    dashboard_json_set(object, "changes", reply.changes);
    dashboard_json_reply(request, object);
}

static void on_past_sample(void *ctx, const struct history_sample *sample)
{
    const struct history_reply *reply = ctx;
    dashboard_json_append(reply->samples, dashboard_json_sample(sample));
}

static void on_past_change(void *ctx, const struct change *change, uint64_t ago_ms)
{
    const struct history_reply *reply = ctx;
    if (access_may_read(reply->access, reply->caller, change->ns)) {
        json_t *object = dashboard_json_change(change);
        dashboard_json_set(object, "ago_ms", dashboard_json_u64(ago_ms));
        dashboard_json_append(reply->changes, object);
    }
}

static void on_leases(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_LEASES, request);
}

static void on_owners(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_OWNERS, request);
}

static void on_namespaces(void *ctx, struct http_request *request)
{
    lease_searches_start(ctx, SEARCH_KIND_NAMESPACES, request);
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
