/* Wiring only: each route is a module of its own. */
#include "node/server/base/web.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/api/dashboard/dashboard.h"
#include "node/api/http/metrics.h"
#include "node/api/http/probes.h"
#include "node/api/json/json_api.h"
#include "node/net/tls/server_tls.h"

#define RENEW_NS NS_PER_S /* the least time between two looks at the certificate's files */

struct web {
    struct cluster *cluster;
    struct server_tls *tls;
    uint64_t renew_ns; /* the earliest time of the next look at the certificate's files */
    struct json_api *json_api;
    struct http *http;
    struct service_node node;
    /* Serves the web dashboard. This struct owns it. */
    struct dashboard *dashboard;
    struct history *history; /* owned */
    bool was_ready;          /* the node has been ready since it started */
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

static struct http_config http_config_of(const struct config *config, uint32_t descriptors_max);
static struct server_tls *load_tls(const struct config *config, char out_why[HTTP_WHY_LEN]);
static struct server_tls *on_tls(void *ctx);
static const struct root_leaf *on_leaf(void *ctx);
static void on_http_closed(void *ctx);

enum status web_check(const struct config *config, char out_why[HTTP_WHY_LEN])
{
    if (config->http[0] == '\0') {
        return STATUS_OK;
    }
    struct server_tls *tls = load_tls(config, out_why);
    struct http_config http = http_config_of(config, 0);
    enum status st = tls != nullptr ? http_check(&http, out_why) : STATUS_INVALID;
    server_tls_destroy(tls);
    return st;
}

enum status web_open(struct cluster *cluster, const struct web_sources *sources,
                     uint32_t descriptors_max, char out_why[HTTP_WHY_LEN], struct web **out_web)
{
    struct context *context = cluster->context;
    const struct service_node *node = &sources->node;
    struct http_config config = http_config_of(&context->config, descriptors_max);
    config.access = node->access;
    struct http *http = nullptr;
    struct server_tls *tls = load_tls(&context->config, out_why);
    enum status st =
        tls != nullptr ? http_open(context->loop, &config, out_why, &http) : STATUS_INVALID;
    if (st != STATUS_OK) {
        server_tls_destroy(tls);
        return st;
    }
    struct web *web = xmalloc(sizeof *web);
    *web = (struct web){.cluster = cluster, .tls = tls, .http = http, .node = *node};
    server_tls_use_root(tls, on_leaf, web);
    http_set_tls(http, on_tls, web);
    const struct json_api_config json_config = {
        .loop = context->loop,
        .dispatch = context->dispatch,
        .access = node->access,
    };
    web->json_api = json_api_create(http, &json_config);
    probes_add_routes(http, &web->node);
    metrics_add_route(http, &web->node);
    web->history = history_create(&sources->history, loop_now_ns(context->loop));
    web->dashboard = dashboard_create(http, context->loop, context->dispatch, node, web->history);
    LOG_EVENT(context->log, LOG_LEVEL_INFO, "http_listening",
              log_text("address", http_address(http)));
    *out_web = web;
    return STATUS_OK;
}

const char *web_set_password(struct web *web, struct slice file)
{
    return http_set_password(web->http, file);
}

void web_close(struct web *web, void (*cb)(void *ctx), void *ctx)
{
    web->on_closed = cb;
    web->closed_ctx = ctx;
    http_close(web->http, on_http_closed, web);
    dashboard_destroy(web->dashboard);
    history_destroy(web->history);
    json_api_destroy(web->json_api);
}

void web_turn(struct web *web, uint64_t now_ns)
{
    if (web == nullptr) {
        return;
    }
    json_api_turn(web->json_api);
    /* Until it is first ready, a node applies old entries, which would look like recent ones. */
    if (!web->was_ready) {
        struct dispatch_view known;
        dispatch_view(web->cluster->context->dispatch, &known);
        web->was_ready = known.ready;
    }
    if (web->was_ready) {
        history_turn(web->history, now_ns);
    }
}

void web_on_applied(struct web *web, const struct changes *changes)
{
    if (web != nullptr && web->was_ready && changes != nullptr) {
        history_add_changes(web->history, changes, loop_now_ns(web->cluster->context->loop));
    }
}

void web_add_status(const struct web *web, struct fields *out)
{
    if (web != nullptr) {
        fields_add_text(out, "http_address", http_address(web->http));
    }
}

void web_add_metrics(const struct web *web, struct fields *out)
{
    if (web == nullptr) {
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

struct server_tls *web_tls(const struct web *web)
{
    return web != nullptr ? web->tls : nullptr;
}

static struct http_config http_config_of(const struct config *config, uint32_t descriptors_max)
{
    return (struct http_config){
        .listen = config->http,
        .password_file = config->http_password_file,
        .hosts = config->http_hosts,
        .descriptors_max = descriptors_max,
        .allows_plaintext = config->http_plaintext,
        .admits_all_users = node_config_admits_all_users(config),
    };
}

/* Loads the operator's certificate, if there is one. Returns NULL on failure. */
static struct server_tls *load_tls(const struct config *config, char out_why[HTTP_WHY_LEN])
{
    char why[SERVER_TLS_WHY_LEN] =
        "your own certificate needs both --http-tls-cert and --http-tls-key";
    bool is_pair = (config->http_tls_cert[0] == '\0') == (config->http_tls_key[0] == '\0');
    struct server_tls *tls =
        is_pair ? server_tls_create(config->http_tls_cert, config->http_tls_key, why) : nullptr;
    if (tls == nullptr) {
        (void)snprintf(out_why, HTTP_WHY_LEN, "http: %s", why);
    }
    return tls;
}

static struct server_tls *on_tls(void *ctx)
{
    struct web *web = ctx;
    struct context *context = web->cluster->context;
    if (loop_now_ns(context->loop) >= web->renew_ns) {
        web->renew_ns = loop_now_ns(context->loop) + RENEW_NS;
        char why[SERVER_TLS_WHY_LEN];
        enum server_tls_renewal renewal = server_tls_renew(web->tls, why);
        if (renewal == SERVER_TLS_RENEWAL_DONE) {
            log_event(context->log, LOG_LEVEL_INFO, "http_certificate_renewed");
        } else if (renewal == SERVER_TLS_RENEWAL_FAILED) {
            LOG_EVENT(context->log, LOG_LEVEL_WARN, "http_certificate_retained",
                      log_text("why", why));
        }
    }
    return web->tls;
}

static const struct root_leaf *on_leaf(void *ctx)
{
    struct web *web = ctx;
    return keyring_present_port_certificate(web->cluster->keyring);
}

static void on_http_closed(void *ctx)
{
    struct web *web = ctx;
    void (*cb)(void *ctx) = web->on_closed;
    void *cb_ctx = web->closed_ctx;
    server_tls_destroy(web->tls);
    free(web);
    cb(cb_ctx);
}
