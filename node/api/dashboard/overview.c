/* The names and string values in `struct fields` end in a NUL, so they can be used as C strings. */
#include "node/api/dashboard/overview.h"

#include <stdlib.h>

#include "client/findings/findings.h"
#include "fsm/base/alloc.h"
#include "node/api/access.h"
#include "node/api/dashboard/dashboard_json.h"

static json_t *object_of_fields(const struct proto_field *items, uint32_t count);
static json_t *list_buckets(const struct histogram *histogram);
static json_t *list_members(const struct service_node *node, const struct dispatch *dispatch);
static json_t *list_findings(const struct fields *status);
static void on_finding(void *ctx, const struct finding *finding);

json_t *overview_build(const struct service_node *node, const struct dispatch *dispatch,
                       const struct caller *caller)
{
    json_t *overview = json_object();
    struct fields fields;
    fields_init(&fields);
    node->status(node->ctx, &fields);
    access_hide_names(node->access, caller, &fields);
    dashboard_json_set(overview, "status", object_of_fields(fields.items, fields.count));
    dashboard_json_set(overview, "findings", list_findings(&fields));
    fields_deinit(&fields);
    node->metrics(node->ctx, &fields);
    json_t *metrics = object_of_fields(fields.items, fields.count);
    for (uint32_t i = 0; i < fields.histogram_count; i++) {
        const struct field_histogram *histogram = &fields.histograms[i];
        dashboard_json_set(metrics, histogram->name, list_buckets(&histogram->values));
    }
    dashboard_json_set(overview, "metrics", metrics);
    fields_deinit(&fields);
    dashboard_json_set(overview, "members", list_members(node, dispatch));
    return overview;
}

static json_t *object_of_fields(const struct proto_field *items, uint32_t count)
{
    json_t *object = json_object();
    for (uint32_t i = 0; i < count; i++) {
        dashboard_json_set(object, (const char *)items[i].name.base,
                           dashboard_json_field(&items[i]));
    }
    return object;
}

static json_t *list_buckets(const struct histogram *histogram)
{
    json_t *buckets = json_array();
    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        uint64_t bound_ns = histogram_bound_ns(i);
        json_t *bucket = json_object();
        dashboard_json_set(bucket, "upto_ns",
                           bound_ns == UINT64_MAX ? json_null() : dashboard_json_u64(bound_ns));
        dashboard_json_set(bucket, "count", dashboard_json_u64(histogram->counts[i]));
        dashboard_json_append(buckets, bucket);
    }
    return buckets;
}

static json_t *list_members(const struct service_node *node, const struct dispatch *dispatch)
{
    struct fields fields;
    fields_init(&fields);
    uint32_t row_len = 0;
    node->members(node->ctx, &fields, &row_len);
    json_t *members = json_array();
    for (uint32_t at = 0; at < fields.count; at += row_len) {
        json_t *member = object_of_fields(&fields.items[at], row_len);
        const char *id = json_string_value(json_object_get(member, "id"));
        CHECK(id != nullptr);
        bool leaderless = dispatch_peer_is_leaderless(dispatch, strtoull(id, nullptr, 16));
        dashboard_json_set(member, "leaderless", json_boolean(leaderless));
        dashboard_json_append(members, member);
    }
    fields_deinit(&fields);
    return members;
}

static json_t *list_findings(const struct fields *status)
{
    struct tenure_field *fields = xcalloc(status->count, sizeof *fields);
    for (uint32_t i = 0; i < status->count; i++) {
        const struct proto_field *item = &status->items[i];
        fields[i] = (struct tenure_field){
            .name = (const char *)item->name.base,
            .text = (const char *)item->text.base,
            .is_flag = item->kind == PROTO_VALUE_KIND_BOOL,
            .number = item->number,
        };
    }
    json_t *findings = json_array();
    const struct tenure_reply reply = {.fields = fields, .field_count = status->count};
    (void)findings_examine(&reply, on_finding, findings);
    free(fields);
    return findings;
}

/* Appends a finding (a problem that `tenure doctor` would report) to the JSON array `ctx`. If the
 * finding refers to a field of the node's status, only the field's name is sent; the web page looks
 * its value up in the status. */
static void on_finding(void *ctx, const struct finding *finding)
{
    json_t *object = json_object();
    dashboard_json_set(object, "name", dashboard_json_text(slice_text(finding->name)));
    dashboard_json_set(object, "problem", json_boolean(finding->problem));
    dashboard_json_set(object, "outage",
                       json_boolean(finding_severity(finding) == FINDING_SEVERITY_OUTAGE));
    dashboard_json_set(object, "what", dashboard_json_text(slice_text(finding->what)));
    dashboard_json_set(object, "advice", dashboard_json_text(slice_text(finding->advice)));
    if (finding->shown != nullptr) {
        dashboard_json_set(object, "field", json_string(finding->shown->name));
    }
    dashboard_json_append(ctx, object);
}
