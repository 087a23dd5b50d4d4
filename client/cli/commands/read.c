/* owner, list, count: the commands that read the lease table. */
#include "client/cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/screen.h"

static const char *const lease_headings[] = {
    "KEY", "STATE", "OWNER", "TOKEN", "EXPIRES", "TTL", "HELD", "META", "IDENTITY", NULL,
};

static enum exit_code list_pages(const struct cli *cli, struct tenure_call call,
                                 struct table *table);
static struct table *lease_table_if_terminal(const struct cli *cli);
static void add_lease_row(struct table *table, const struct tenure_lease *lease, uint64_t clock_ms);
static bool filter_of(const struct cli *cli, struct tenure_call *out_call);
static void show_bytes(const char *name, const void *bytes, size_t len);

enum exit_code command_owner(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count == 0) {
        return usage_error(cli, "name at least one key", NULL);
    }
    struct tenure_item *items = calloc(options->arg_count, sizeof *items);
    if (items == NULL) {
        complain("out of memory", NULL);
        return EXIT_CODE_INTERNAL;
    }
    for (size_t i = 0; i < options->arg_count; i++) {
        items[i].key = options->args[i];
    }
    struct tenure_call call = {
        .stale = options->stale, .items = items, .item_count = options->arg_count};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    enum tenure_error error = tenure_owner(cli->client, &call, &reply, &failure);
    free(items);
    if (error != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    json_t *leases = options->json ? json_array() : NULL;
    struct table *table = lease_table_if_terminal(cli);
    for (size_t i = 0; i < reply->lease_count && i < options->arg_count; i++) {
        struct tenure_lease lease = reply->leases[i];
        lease.key = options->args[i];
        if (leases != NULL) {
            json_array_append_new(leases, json_of_lease(&lease));
        } else if (table != NULL) {
            add_lease_row(table, &lease, reply->clock_ms);
        } else {
            print_lease(&lease);
            putchar('\n');
        }
    }
    table_destroy(table);
    if (leases != NULL) {
        json_t *object = json_object();
        json_set(object, "leases", leases);
        json_set_position(object, reply);
        json_print(object);
    }
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

enum exit_code command_list(struct cli *cli)
{
    const struct options *options = &cli->options;
    struct tenure_call call = {.after = options->after, .limit = options->limit};
    if (!filter_of(cli, &call)) {
        return EXIT_CODE_USAGE;
    }
    struct table *table = lease_table_if_terminal(cli);
    enum exit_code code = list_pages(cli, call, table);
    table_destroy(table);
    return code;
}

enum exit_code command_count(struct cli *cli)
{
    struct tenure_call call = {0};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (!filter_of(cli, &call)) {
        return EXIT_CODE_USAGE;
    }
    if (tenure_count(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    show_reply_count(cli, reply);
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

void show_reply_count(const struct cli *cli, const struct tenure_reply *reply)
{
    if (cli->options.json) {
        json_t *object = json_object();
        json_set(object, "count", json_number(reply->count));
        json_set_position(object, reply);
        json_print(object);
    } else {
        printf("%llu\n", (unsigned long long)reply->count);
    }
}

/* Fetches all pages, or only one with --limit, and prints each as it arrives. */
static enum exit_code list_pages(const struct cli *cli, struct tenure_call call,
                                 struct table *table)
{
    const struct options *options = &cli->options;
    char *after = NULL;
    bool first = true;
    bool more = true;
    while (more) {
        struct tenure_reply *reply = NULL;
        struct tenure_failure failure;
        if (tenure_list(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            free(after);
            return report_failure(cli, &failure);
        }
        for (size_t i = 0; i < reply->lease_count; i++) {
            if (table != NULL) {
                add_lease_row(table, &reply->leases[i], reply->clock_ms);
                continue;
            }
            if (!options->json) {
                print_lease(&reply->leases[i]);
                putchar('\n');
                continue;
            }
            fputs(first ? "{\"leases\": [" : ", ", stdout);
            first = false;
            json_t *lease = json_of_lease(&reply->leases[i]);
            json_write(lease);
            json_decref(lease);
        }
        if (table != NULL) {
            table_flush(table);
        }
        if (table != NULL && reply->lease_count == 0 && after == NULL) {
            complain("no matching leases in the namespace",
                     options->ns != NULL ? options->ns : TENURE_NAMESPACE_DEFAULT);
        }
        more = reply->more && reply->lease_count > 0 && !options->has_limit && !ferror(stdout);
        if (more) {
            free(after);
            after = strdup(reply->leases[reply->lease_count - 1].key);
            call.after = after;
        } else if (options->json) {
            json_t *position = json_object();
            json_set(position, "more", json_boolean(reply->more));
            json_set_position(position, reply);
            char *tail = json_dumps(position, JSON_ENSURE_ASCII);
            printf("%s], %s\n", first ? "{\"leases\": [" : "", tail == NULL ? "}" : tail + 1);
            free(tail);
            json_decref(position);
        }
        tenure_reply_free(reply);
    }
    free(after);
    return EXIT_CODE_DONE;
}

static struct table *lease_table_if_terminal(const struct cli *cli)
{
    return screen_is_used(cli) ? table_create(lease_headings) : NULL;
}

void show_lease_table(const struct tenure_lease *lease, uint64_t clock_ms)
{
    struct table *table = table_create(lease_headings);
    add_lease_row(table, lease, clock_ms);
    table_destroy(table);
}

static void add_lease_row(struct table *table, const struct tenure_lease *lease, uint64_t clock_ms)
{
    table_add(table, COLOUR_NONE, lease->key);
    if (lease->owner == NULL) {
        table_add(table, COLOUR_NONE, "none");
        table_end_row(table);
        return;
    }
    table_add(table, lease->state == TENURE_STATE_DEL ? COLOUR_YELLOW : COLOUR_GREEN,
              tenure_state_name(lease->state));
    table_add(table, COLOUR_NONE, lease->owner);
    table_add_number(table, lease->token);
    table_add(table, COLOUR_NONE, duration_rough(lease->ms_left).text);
    table_add(table, COLOUR_NONE, duration_exact(lease->ttl_ms).text);
    table_add(table, COLOUR_NONE, duration_rough(sub_or_zero_u64(clock_ms, lease->since_ms)).text);
    table_add_bytes(table, lease->meta, lease->meta_len);
    table_add_bytes(table, lease->identity, lease->identity_len);
}

static bool filter_of(const struct cli *cli, struct tenure_call *out_call)
{
    const struct options *options = &cli->options;
    if (options->arg_count > 0) {
        (void)usage_error(cli, "unexpected argument; to filter by key use --prefix",
                          options->args[0]);
        return false;
    }
    if (options->state != NULL) {
        if (strcmp(options->state, "own") == 0) {
            out_call->state = TENURE_STATE_OWN;
        } else if (strcmp(options->state, "del") == 0) {
            out_call->state = TENURE_STATE_DEL;
        } else {
            (void)usage_error(cli, "--state must be own or del, got", options->state);
            return false;
        }
    }
    out_call->owner = options->owner;
    out_call->prefix = options->prefix;
    out_call->stale = options->stale;
    return true;
}

void print_lease(const struct tenure_lease *lease)
{
    print_key(stdout, lease->key);
    if (lease->owner == NULL) {
        fputs(" none", stdout);
        return;
    }
    printf(" %s token=%llu ms_left=%llu ttl_ms=%llu", tenure_state_name(lease->state),
           (unsigned long long)lease->token, (unsigned long long)lease->ms_left,
           (unsigned long long)lease->ttl_ms);
    fputs(" owner=", stdout);
    print_name(stdout, lease->owner);
    show_bytes("meta", lease->meta, lease->meta_len);
    show_bytes("identity", lease->identity, lease->identity_len);
}

json_t *json_of_lease(const struct tenure_lease *lease)
{
    if (lease->owner == NULL) {
        return json_null();
    }
    json_t *object = json_object();
    json_set(object, "key", json_text(lease->key));
    json_set(object, "owner", json_text(lease->owner));
    json_set(object, "namespace", json_text(lease->ns));
    json_set(object, "state", json_text(tenure_state_name(lease->state)));
    json_set(object, "ttl_ms", json_number(lease->ttl_ms));
    json_set(object, "ms_left", json_number(lease->ms_left));
    json_set(object, "token", json_number(lease->token));
    json_set(object, "since_ms", json_number(lease->since_ms));
    json_set_bytes(object, "meta", lease->meta, lease->meta_len);
    json_set_bytes(object, "identity", lease->identity, lease->identity_len);
    return object;
}

static void show_bytes(const char *name, const void *bytes, size_t len)
{
    if (bytes != NULL) {
        printf(" %s=", name);
        print_name_bytes(stdout, bytes, len);
    }
}
