/* Readiness is read from the node's status, as `tenure status --ready` reads it. */
#include "node/api/http/probes.h"

#include <stdio.h>

#define LINE_LEN 512u

static void on_livez(void *ctx, struct http_request *request);
static void on_readyz(void *ctx, struct http_request *request);
static const char *why_not_ready(const struct fields *status, const struct http_request *request);
static bool is_asked(const struct http_request *request, const char *name);
static const char *yes_or_no(const struct fields *status, const char *name);
static const char *field_text(const struct fields *status, const char *name);

void probes_add_routes(struct http *http, struct service_node *node)
{
    http_add_route(
        http, &(struct http_route){.path = "/livez", .is_public = true, .on_request = on_livez});
    http_add_route(http,
                   &(struct http_route){
                       .path = "/readyz", .is_public = true, .on_request = on_readyz, .ctx = node});
}

/* Always answers 200, since any answer shows that the loop is running. Liveness ignores the leader
 * and the quorum, because a restart would not bring them back. */
static void on_livez(void *, struct http_request *request)
{
    http_reply_text(request, 200, "live");
}

static void on_readyz(void *ctx, struct http_request *request)
{
    const struct service_node *node = ctx;
    struct fields status;
    fields_init(&status);
    node->status(node->ctx, &status);
    const char *why = why_not_ready(&status, request);
    char text[LINE_LEN];
    (void)snprintf(text, sizeof text, "%s%.400s\nrole=%.16s read=%s write=%s",
                   why == nullptr ? "ready" : "not ready: ", why == nullptr ? "" : why,
                   field_text(&status, "role"), yes_or_no(&status, "read"),
                   yes_or_no(&status, "write"));
    http_reply_text(request, why == nullptr ? 200 : 503, text);
    fields_deinit(&status);
}

/* Returns why the node is not ready, or NULL if it is ready. The query `?write` also requires that
 * writes work, and `?voter` that the node is a voter. */
static const char *why_not_ready(const struct fields *status, const struct http_request *request)
{
    if (fields_find(status, "ready")->number == 0 ||
        (is_asked(request, "write") && fields_find(status, "write")->number == 0)) {
        return field_text(status, "reason");
    }
    if (is_asked(request, "voter") && fields_find(status, "ready_voter")->number == 0) {
        bool votes = strcmp(field_text(status, "role"), "voter") == 0;
        return votes ? "the change of voters is not complete yet, or this voter's disk has paused"
                     : "this node is not a voter";
    }
    return nullptr;
}

static bool is_asked(const struct http_request *request, const char *name)
{
    struct slice value;
    return http_query(request, name, &value);
}

static const char *yes_or_no(const struct fields *status, const char *name)
{
    return fields_find(status, name)->number != 0 ? "yes" : "no";
}

/* Returns the value of the string field `name` in the node's status, as a C string. That is safe
 * because such values are stored with a terminating NUL. */
static const char *field_text(const struct fields *status, const char *name)
{
    return (const char *)fields_find(status, name)->text.base;
}
