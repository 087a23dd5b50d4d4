/* Wiring only: each route is a module of its own. */
#include "node/server/web.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/api/dashboard/dashboard.h"
#include "node/api/http/metrics.h"
#include "node/api/http/probes.h"

struct web {
    struct http *http;
    struct service_node node;
    /* Serves the web dashboard. This struct owns it. */
    struct dashboard *dashboard;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

static struct http_config http_config_of(const struct config *config, uint32_t descriptors_max);
static void on_http_closed(void *ctx);

enum status web_check(const struct config *config, char out_why[HTTP_WHY_LEN])
{
    struct http_config http = http_config_of(config, 0);
    return config->http[0] == '\0' ? STATUS_OK : http_check(&http, out_why);
}

enum status web_open(struct context *context, const struct service_node *node,
                     uint32_t descriptors_max, char out_why[HTTP_WHY_LEN], struct web **out_web)
{
    struct http_config config = http_config_of(&context->config, descriptors_max);
    config.access = node->access;
    struct http *http = NULL;
    enum status st = http_open(context->loop, &config, out_why, &http);
    if (st != STATUS_OK) {
        return st;
    }
    struct web *web = xmalloc(sizeof *web);
    *web = (struct web){.http = http, .node = *node};
    probes_add_routes(http, &web->node);
    metrics_add_route(http, &web->node);
    web->dashboard = dashboard_create(http, context->loop, context->dispatch, node);
    LOG_EVENT(context->log, LOG_LEVEL_INFO, "http_listening",
              log_text("address", http_address(http)));
    *out_web = web;
    return STATUS_OK;
}

void web_close(struct web *web, void (*cb)(void *ctx), void *ctx)
{
    web->on_closed = cb;
    web->closed_ctx = ctx;
    http_close(web->http, on_http_closed, web);
    dashboard_destroy(web->dashboard);
}

void web_add_status(const struct web *web, struct fields *out)
{
    if (web != NULL) {
        fields_add_text(out, "http_address", http_address(web->http));
    }
}

void web_add_metrics(const struct web *web, struct fields *out)
{
    if (web == NULL) {
        return;
    }
    struct http_stats stats;
    http_stats(web->http, &stats);
    fields_add_u64(out, "tenure_http_connections", stats.connections);
    fields_add_u64(out, "tenure_http_connections_dropped_total", stats.dropped);
    fields_add_u64(out, "tenure_http_requests_total", stats.requests);
    fields_add_u64(out, "tenure_http_requests_denied_total", stats.denied);
    fields_add_u64(out, "tenure_http_streams", stats.streams);
}

static struct http_config http_config_of(const struct config *config, uint32_t descriptors_max)
{
    return (struct http_config){
        .listen = config->http,
        .password_file = config->http_password_file,
        .hosts = config->http_hosts,
        .descriptors_max = descriptors_max,
    };
}

static void on_http_closed(void *ctx)
{
    struct web *web = ctx;
    void (*cb)(void *ctx) = web->on_closed;
    void *cb_ctx = web->closed_ctx;
    free(web);
    cb(cb_ctx);
}
