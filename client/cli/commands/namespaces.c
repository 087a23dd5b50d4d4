/* namespaces: every namespace that has a lease or a teardown marker, page by page. */
#include "client/cli/cli.h"

#include <inttypes.h>

#include "client/cli/screen.h"

#define NAME_LEN_MAX 64u /* the longest name of a namespace, in bytes */

static void show_namespace(const struct tenure_reply *row, struct table *table, json_t *array);

enum exit_code command_namespaces(struct cli *cli)
{
    static const char *const headings[] = {"NAMESPACE", "LEASES", "MARKERS", NULL};
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    struct table *table = screen_is_used(cli) ? table_create(headings) : NULL;
    json_t *array = cli->options.json ? json_array() : NULL;
    struct tenure_call call = {.stale = cli->options.stale};
    struct tenure_failure failure = {0};
    char after[NAME_LEN_MAX + 1];
    for (bool more = true; more;) {
        struct tenure_reply *page = NULL;
        if (tenure_namespaces(cli->client, &call, &page, &failure) != TENURE_ERROR_NONE) {
            table_destroy(table);
            json_decref(array);
            enum exit_code code = report_failure(cli, &failure);
            if (code == EXIT_CODE_INCOMPATIBLE || code == EXIT_CODE_INTERNAL) {
                complain("this node or the leader may be too old to list namespaces", NULL);
            }
            return code;
        }
        for (size_t i = 0; i < reply_row_count(page); i++) {
            struct tenure_reply row = reply_row(page, i);
            show_namespace(&row, table, array);
            (void)snprintf(after, sizeof after, "%s", reply_text(&row, "namespace"));
            call.after = after;
        }
        more = page->more && reply_row_count(page) > 0 && !ferror(stdout);
        tenure_reply_free(page);
    }
    if (table != NULL && call.after == NULL) {
        complain("no namespace has a lease", NULL);
    }
    table_destroy(table);
    if (array != NULL) {
        json_t *object = json_object();
        json_set(object, "namespaces", array);
        json_print(object);
    }
    return EXIT_CODE_DONE;
}

/* Adds one namespace to `table` or `array` if either is given, and otherwise prints it as a
 * line. */
static void show_namespace(const struct tenure_reply *row, struct table *table, json_t *array)
{
    const char *name = reply_text(row, "namespace");
    uint64_t own = reply_number(row, "leases_own");
    uint64_t del = reply_number(row, "leases_del");
    if (table != NULL) {
        table_add(table, COLOUR_NONE, name);
        table_add_number(table, own);
        table_add_number(table, del);
    } else if (array != NULL) {
        json_t *object = json_object();
        json_set(object, "namespace", json_text(name));
        json_set(object, "leases_own", json_number(own));
        json_set(object, "leases_del", json_number(del));
        json_array_append_new(array, object);
    } else {
        print_name(stdout, name);
        printf(" leases_own=%" PRIu64 " leases_del=%" PRIu64 "\n", own, del);
    }
}
