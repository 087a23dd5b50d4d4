/* Version 0.0.4 of the format, which every scraper reads. Seconds are written from integers: a host
 * that embeds the node may have set a locale with a decimal comma. */
#include "node/api/http/metrics.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "fsm/base/units.h"
#include "node/api/http/metric_help.h"

#define TYPE_METRICS  "text/plain; version=0.0.4; charset=utf-8"
#define NS_PER_SECOND (MS_PER_S * NS_PER_MS)
#define NAME_LEN      128u
#define LINE_LEN      512u

/* The Prometheus name, labels and unit under which one of the node's metrics is exported. */
struct series {
    char name[NAME_LEN];
    const char *labels;

    /* The nanoseconds in one unit of the metric's value, such as 1000000 for milliseconds, used to
     * convert the value to seconds; 0 if it needs no conversion. */
    uint64_t unit_ns;
};

struct seconds {
    char text[32];
};

static void on_metrics(void *ctx, struct http_request *request);
static struct series series_of(struct slice field);
static bool ends_with(struct slice text, const char *end);
static void format_histogram(const struct field_histogram *histogram, struct buf *out);
static void format_head(const char *name, const char *type, struct buf *out);
static struct seconds seconds_of(uint64_t ns);
[[gnu::format(printf, 2, 3)]] static void append_line(struct buf *out, const char *format, ...);

void metrics_add_route(struct http *http, struct service_node *node)
{
    http_add_route(
        http, &(struct http_route){
                  .path = "/metrics", .is_public = true, .on_request = on_metrics, .ctx = node});
}

void metrics_format(const struct fields *metrics, struct buf *out)
{
    struct series previous = {0};
    for (uint32_t i = 0; i < metrics->count; i++) {
        const struct proto_field *field = &metrics->items[i];
        struct series series = series_of(field->name);
        if (strcmp(series.name, previous.name) != 0) {
            format_head(series.name, ends_with(field->name, "_total") ? "counter" : "gauge", out);
        }
        if (series.unit_ns > 0) {
            append_line(out, "%s %s", series.name, seconds_of(field->number * series.unit_ns).text);
        } else {
            append_line(out, "%s%s %" PRIu64, series.name, series.labels, field->number);
        }
        previous = series;
    }
    for (uint32_t i = 0; i < metrics->histogram_count; i++) {
        format_histogram(&metrics->histograms[i], out);
    }
    format_head("tenure_build_info", "gauge", out);
    append_line(out, "tenure_build_info{version=\"%s\"} 1", TENURE_VERSION);
}

static void on_metrics(void *ctx, struct http_request *request)
{
    const struct service_node *node = ctx;
    struct fields metrics;
    fields_init(&metrics);
    node->metrics(node->ctx, &metrics);
    struct buf page;
    buf_init(&page, HTTP_BODY_LEN_MAX);
    metrics_format(&metrics, &page);
    CHECK(!buf_overflown(&page));
    http_reply(request, &(struct http_reply){200, TYPE_METRICS, buf_slice(&page)});
    buf_deinit(&page);
    fields_deinit(&metrics);
}

static struct series series_of(struct slice field)
{
    if (slice_equal(field, slice_text("tenure_leases_own"))) {
        return (struct series){.name = "tenure_leases", .labels = "{state=\"own\"}"};
    }
    if (slice_equal(field, slice_text("tenure_leases_del"))) {
        return (struct series){.name = "tenure_leases", .labels = "{state=\"del\"}"};
    }
    struct series series = {.labels = ""};
    series.unit_ns = ends_with(field, "_ms") ? NS_PER_MS : ends_with(field, "_us") ? 1000 : 0;
    size_t len = series.unit_ns > 0 ? field.len - strlen("ms") : field.len;
    (void)snprintf(series.name, sizeof series.name, "%.*s%s", (int)len, (const char *)field.base,
                   series.unit_ns > 0 ? "seconds" : "");
    return series;
}

static bool ends_with(struct slice text, const char *end)
{
    size_t len = strlen(end);
    return text.len >= len && memcmp(text.base + text.len - len, end, len) == 0;
}

static void format_histogram(const struct field_histogram *histogram, struct buf *out)
{
    const char *name = histogram->name;
    format_head(name, "histogram", out);
    uint64_t count = 0;
    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        count += histogram->values.counts[i];
        struct seconds bound = i + 1 < HISTOGRAM_BUCKETS ? seconds_of(histogram_bound_ns(i))
                                                         : (struct seconds){"+Inf"};
        append_line(out, "%s_bucket{le=\"%s\"} %" PRIu64, name, bound.text, count);
    }
    append_line(out, "%s_sum %s", name, seconds_of(histogram->values.sum_ns).text);
    append_line(out, "%s_count %" PRIu64, name, count);
}

static void format_head(const char *name, const char *type, struct buf *out)
{
    const char *help = metric_help(name);
    if (help != nullptr) {
        append_line(out, "# HELP %s %s", name, help);
    }
    append_line(out, "# TYPE %s %s", name, type);
}

/* Formats nanoseconds as seconds without trailing zeros, e.g. 0.25 or 10. */
static struct seconds seconds_of(uint64_t ns)
{
    struct seconds out;
    int len = snprintf(out.text, sizeof out.text, "%" PRIu64 ".%09" PRIu64,
                       (uint64_t)(ns / NS_PER_SECOND), (uint64_t)(ns % NS_PER_SECOND));
    while (out.text[len - 1] == '0') {
        len--;
    }
    out.text[out.text[len - 1] == '.' ? len - 1 : len] = '\0';
    return out;
}

static void append_line(struct buf *out, const char *format, ...)
{
    char line[LINE_LEN];
    va_list args;
    va_start(args, format);
    int len = vsnprintf(line, sizeof line, format, args);
    va_end(args);
    CHECK(len > 0 && (size_t)len < sizeof line);
    buf_append(out, line, (size_t)len);
    buf_append_u8(out, '\n');
}
