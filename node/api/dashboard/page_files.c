/* Compiles the dashboard's page into the program. A new file needs an array and a row here. */
#include "node/api/dashboard/page_files.h"

#define HTML       "text/html; charset=utf-8"
#define CSS        "text/css; charset=utf-8"
#define JAVASCRIPT "text/javascript; charset=utf-8"
#define SVG        "image/svg+xml"

static const uint8_t activity_js[] = {
#embed "page/activity.js"
};
static const uint8_t app_js[] = {
#embed "page/app.js"
};
static const uint8_t cluster_js[] = {
#embed "page/cluster.js"
};
static const uint8_t common_js[] = {
#embed "page/common.js"
};
static const uint8_t counts_js[] = {
#embed "page/counts.js"
};
static const uint8_t details_js[] = {
#embed "page/details.js"
};
static const uint8_t health_js[] = {
#embed "page/health.js"
};
static const uint8_t holders_js[] = {
#embed "page/holders.js"
};
static const uint8_t icon_svg[] = {
#embed "page/icon.svg"
};
static const uint8_t index_html[] = {
#embed "page/index.html"
};
static const uint8_t leases_js[] = {
#embed "page/leases.js"
};
static const uint8_t permits_js[] = {
#embed "page/permits.js"
};
static const uint8_t plots_js[] = {
#embed "page/plots.js"
};
static const uint8_t queues_js[] = {
#embed "page/queues.js"
};
static const uint8_t stream_js[] = {
#embed "page/stream.js"
};
static const uint8_t style_css[] = {
#embed "page/style.css"
};
static const uint8_t times_js[] = {
#embed "page/times.js"
};
static const uint8_t total_js[] = {
#embed "page/total.js"
};
static const uint8_t view_js[] = {
#embed "page/view.js"
};
static const uint8_t why_js[] = {
#embed "page/why.js"
};

static const struct page_file files[] = {
    {"/activity.js", JAVASCRIPT, {activity_js, sizeof activity_js}},
    {"/app.js", JAVASCRIPT, {app_js, sizeof app_js}},
    {"/cluster.js", JAVASCRIPT, {cluster_js, sizeof cluster_js}},
    {"/common.js", JAVASCRIPT, {common_js, sizeof common_js}},
    {"/counts.js", JAVASCRIPT, {counts_js, sizeof counts_js}},
    {"/details.js", JAVASCRIPT, {details_js, sizeof details_js}},
    {"/health.js", JAVASCRIPT, {health_js, sizeof health_js}},
    {"/holders.js", JAVASCRIPT, {holders_js, sizeof holders_js}},
    {"/icon.svg", SVG, {icon_svg, sizeof icon_svg}},
    {"/", HTML, {index_html, sizeof index_html}},
    {"/leases.js", JAVASCRIPT, {leases_js, sizeof leases_js}},
    {"/permits.js", JAVASCRIPT, {permits_js, sizeof permits_js}},
    {"/plots.js", JAVASCRIPT, {plots_js, sizeof plots_js}},
    {"/queues.js", JAVASCRIPT, {queues_js, sizeof queues_js}},
    {"/stream.js", JAVASCRIPT, {stream_js, sizeof stream_js}},
    {"/style.css", CSS, {style_css, sizeof style_css}},
    {"/times.js", JAVASCRIPT, {times_js, sizeof times_js}},
    {"/total.js", JAVASCRIPT, {total_js, sizeof total_js}},
    {"/view.js", JAVASCRIPT, {view_js, sizeof view_js}},
    {"/why.js", JAVASCRIPT, {why_js, sizeof why_js}},
};

const struct page_file *page_files(size_t *out_count)
{
    *out_count = sizeof files / sizeof files[0];
    return files;
}
