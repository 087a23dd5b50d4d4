/* Values are numbers, flags, ids and addresses; only reasons name paths, which may hold anything.
 */
#include "node/server/offline_report.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/check.h"
#include "node/config/config.h"

#define NODE_ROW_LEN 2u
/* A double, and so a JSON number, holds every integer up to this value exactly. */
#define JSON_EXACT_MAX (1ull << 53)

static void print_value(const struct proto_field *field, bool json);
static void print_nodes(const struct offline_report *report);
static void print_text(FILE *out, struct slice text, bool json);

void offline_report_init(struct offline_report *report, bool json)
{
    *report = (struct offline_report){.json = json};
    fields_init(&report->fields);
    fields_init(&report->nodes);
}

void offline_report_deinit(struct offline_report *report)
{
    fields_deinit(&report->fields);
    fields_deinit(&report->nodes);
}

bool offline_report_print(const struct offline_report *report)
{
    const struct fields *fields = &report->fields;
    for (uint32_t i = 0; i < fields->count; i++) {
        const struct proto_field *field = &fields->items[i];
        int len = (int)field->name.len;
        printf(report->json ? "%s\"%.*s\": " : "%s%.*s: ",
               !report->json ? ""
               : i == 0      ? "{"
                             : ", ",
               len, (const char *)field->name.base);
        print_value(field, report->json);
        printf("%s", report->json ? "" : "\n");
    }
    if (report->nodes_name != nullptr) {
        print_nodes(report);
    }
    printf("%s", report->json ? "}\n" : "");
    return fflush(stdout) == 0;
}

bool offline_report_refuse(bool json, enum status status, const char *why)
{
    /* A reason repeats the wrong argument, which may be a join token. */
    const char *token = strstr(why, CONFIG_TOKEN_START);
    struct slice shown = slice_text(why);
    char cut[256];
    if (token != nullptr) {
        (void)snprintf(cut, sizeof cut, "%.*sa join token does not belong here", (int)(token - why),
                       why);
        shown = slice_text(cut);
    }
    (void)fprintf(stderr, "tenured: ");
    print_text(stderr, shown, false);
    (void)fprintf(stderr, "\n");
    if (json) {
        printf("{\"error\": {\"code\": \"%s\", \"status\": \"%s\", \"message\": ",
               api_error_name(status_api_error(status)), status_name(status));
        print_text(stdout, shown, true);
        printf("}}\n");
    }
    return fflush(stdout) == 0;
}

static void print_value(const struct proto_field *field, bool json)
{
    switch (field->kind) {
    case PROTO_VALUE_KIND_U64:
        /* As in the CLI, a number too large for JSON readers to hold exactly is a string. */
        printf(json && field->number > JSON_EXACT_MAX ? "\"%" PRIu64 "\"" : "%" PRIu64,
               field->number);
        return;
    case PROTO_VALUE_KIND_BOOL:
        printf("%s", json ? (field->number != 0 ? "true" : "false")
                          : (field->number != 0 ? "yes" : "no"));
        return;
    case PROTO_VALUE_KIND_TEXT:
        print_text(stdout, field->text, json);
        return;
    }
    CHECK(false);
}

static void print_nodes(const struct offline_report *report)
{
    const struct fields *nodes = &report->nodes;
    CHECK(nodes->count % NODE_ROW_LEN == 0);
    if (report->json) {
        printf(", \"%s\": [", report->nodes_name);
    }
    for (uint32_t i = 0; i < nodes->count; i += NODE_ROW_LEN) {
        const struct proto_field *row = &nodes->items[i];
        if (report->json) {
            printf("%s{\"node_id\": ", i == 0 ? "" : ", ");
            print_text(stdout, row[0].text, true);
            printf(", \"address\": ");
            print_text(stdout, row[1].text, true);
            printf("}");
        } else {
            printf("%s: ", report->nodes_name);
            print_text(stdout, row[0].text, false);
            printf(" ");
            print_text(stdout, row[1].text, false);
            printf("\n");
        }
    }
    printf("%s", report->json ? "]" : "");
}

static void print_text(FILE *out, struct slice text, bool json)
{
    (void)fprintf(out, "%s", json ? "\"" : "");
    for (size_t i = 0; i < text.len; i++) {
        char shown = (char)(text.base[i] >= 0x20 && text.base[i] < 0x7f ? text.base[i] : '?');
        (void)fprintf(out, json && (shown == '"' || shown == '\\') ? "\\%c" : "%c", shown);
    }
    (void)fprintf(out, "%s", json ? "\"" : "");
}
