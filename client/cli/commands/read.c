/* owner, list, count: the commands that read the lease table. */
#include "client/cli/cli.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/commands/namespaces.h"
#include "client/cli/screen.h"

#define JSON_LIST_HEAD "{\"leases\": ["
#define HINTS_MAX      8u /* the keys of `owner` whose permits are read, with a call for each */

/* Only a list of all namespaces has the first column. */
static const char *const headings[] = {
    "NAMESPACE", "KEY",  "STATE", "OWNER",    "TOKEN", "EXPIRES",
    "TTL",       "HELD", "META",  "IDENTITY", nullptr,
};

/* The progress of `list`. */
struct listing {
    const struct cli *cli;
    struct table *table;       /* owned; NULL unless the output is a terminal */
    struct tenure_reply *last; /* owned; the latest reply */
    uint64_t count;            /* leases printed */
    bool more;                 /* matches are left that were not printed */
};

static void hint_at_sharers(const struct cli *cli, const char *key);
static enum exit_code list_namespaces(struct listing *listing, struct tenure_call call);
static enum exit_code list_pages(struct listing *listing, struct tenure_call call);
static void show_listed(struct listing *listing, const struct tenure_lease *lease,
                        uint64_t clock_ms);
static void end_listing(const struct listing *listing);
static enum exit_code count_namespaces(const struct cli *cli, struct tenure_call call);
static struct table *lease_table_if_terminal(const struct cli *cli);
static void add_lease_row(struct table *table, const struct tenure_lease *lease, uint64_t clock_ms);
static bool filter_of(const struct cli *cli, struct tenure_call *out_call);
static void show_bytes(const char *name, const void *bytes, size_t len);

enum exit_code command_owner(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count == 0) {
        return usage_error(cli, "name at least one key", nullptr);
    }
    struct tenure_item *items = calloc(options->arg_count, sizeof *items);
    if (items == nullptr) {
        complain("out of memory", nullptr);
        return EXIT_CODE_INTERNAL;
    }
    for (size_t i = 0; i < options->arg_count; i++) {
        items[i].key = options->args[i];
    }
    struct tenure_call call = {
        .stale = options->stale, .items = items, .item_count = options->arg_count};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum tenure_error error = tenure_owner(cli->client, &call, &reply, &failure);
    free(items);
    if (error != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    json_t *leases = options->json ? json_array() : nullptr;
    struct table *table = lease_table_if_terminal(cli);
    for (size_t i = 0; i < reply->lease_count && i < options->arg_count; i++) {
        struct tenure_lease lease = reply->leases[i];
        lease.key = options->args[i];
        if (leases != nullptr) {
            json_array_append_new(leases, json_of_lease(&lease));
        } else if (table != nullptr) {
            add_lease_row(table, &lease, reply->clock_ms);
        } else {
            print_lease(&lease);
            putchar('\n');
        }
    }
    table_destroy(table);
    for (size_t i = 0; screen_is_used(cli) && i < min_u64(reply->lease_count, HINTS_MAX); i++) {
        if (reply->leases[i].owner == nullptr) {
            hint_at_sharers(cli, options->args[i]);
        }
    }
    if (leases != nullptr) {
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
    struct tenure_call call = {.after = options->after};
    if (!filter_of(cli, &call)) {
        return EXIT_CODE_USAGE;
    }
    struct listing listing = {.cli = cli, .table = lease_table_if_terminal(cli)};
    enum exit_code code =
        options->all_namespaces ? list_namespaces(&listing, call) : list_pages(&listing, call);
    if (code == EXIT_CODE_DONE) {
        end_listing(&listing);
    }
    table_destroy(listing.table);
    tenure_reply_free(listing.last);
    return code;
}

enum exit_code command_count(struct cli *cli)
{
    struct tenure_call call = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!filter_of(cli, &call)) {
        return EXIT_CODE_USAGE;
    }
    if (cli->options.all_namespaces) {
        return count_namespaces(cli, call);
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

/* A key has no lease of its own while readers or a semaphore's holders have it. */
static void hint_at_sharers(const struct cli *cli, const char *key)
{
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {
        .stale = cli->options.stale, .limit = 1, .items = &item, .item_count = 1};
    struct tenure_description *page = nullptr;
    if (tenure_describe(cli->client, &call, &page, nullptr) == TENURE_ERROR_NONE) {
        if (page->holding > 0) {
            hint("The key is shared. `tenure describe %s` shows its holders.", key);
        }
        tenure_reply_free(&page->reply);
    }
}

/* Lists the namespaces one after the other. Each is read at a log position of its own. */
static enum exit_code list_namespaces(struct listing *listing, struct tenure_call call)
{
    const struct cli *cli = listing->cli;
    struct namespace_walk walk = {0};
    enum exit_code code = EXIT_CODE_DONE;
    call.ns = walk.name;
    if (call.after != nullptr) {
        size_t len = strcspn(call.after, "/");
        if (len == 0 || len > NAMESPACE_NAME_LEN_MAX || call.after[len] == '\0') {
            return usage_error(cli, "with --all-namespaces, --after must be NAMESPACE/KEY, got",
                               call.after);
        }
        memcpy(walk.name, call.after, len);
        call.after += len + 1;
        code = list_pages(listing, call);
        call.after = nullptr;
    }
    while (code == EXIT_CODE_DONE && !listing->more && namespace_walk_next(cli, &walk)) {
        code = list_pages(listing, call);
    }
    if (listing->last == nullptr) {
        listing->last = walk.page;
    } else {
        tenure_reply_free(walk.page);
    }
    return code != EXIT_CODE_DONE ? code : walk.code;
}

/* Fetches the pages of one namespace until --limit is reached, and prints each as it arrives. If
 * that was reached before, it only finds out whether this namespace has a match. */
static enum exit_code list_pages(struct listing *listing, struct tenure_call call)
{
    const struct options *options = &listing->cli->options;
    bool is_full = options->has_limit && listing->count == options->limit;
    call.limit = is_full ? 1 : options->has_limit ? options->limit - listing->count : 0;
    for (;;) {
        struct tenure_reply *reply = nullptr;
        struct tenure_failure failure;
        if (tenure_list(listing->cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            return report_failure(listing->cli, &failure);
        }
        tenure_reply_free(listing->last);
        listing->last = reply;
        for (size_t i = 0; i < reply->lease_count && !is_full; i++) {
            show_listed(listing, &reply->leases[i], reply->clock_ms);
        }
        if (listing->table != nullptr) {
            table_flush(listing->table);
        }
        listing->more = reply->more || (is_full && reply->lease_count > 0) || ferror(stdout);
        if (!reply->more || reply->lease_count == 0 || options->has_limit || ferror(stdout)) {
            return EXIT_CODE_DONE;
        }
        call.after = reply->leases[reply->lease_count - 1].key;
    }
}

static void show_listed(struct listing *listing, const struct tenure_lease *lease,
                        uint64_t clock_ms)
{
    const struct options *options = &listing->cli->options;
    if (listing->table != nullptr) {
        if (options->all_namespaces) {
            table_add(listing->table, COLOUR_NONE, lease->ns);
        }
        add_lease_row(listing->table, lease, clock_ms);
    } else if (options->json) {
        fputs(listing->count == 0 ? JSON_LIST_HEAD : ", ", stdout);
        json_t *object = json_of_lease(lease);
        json_write(object);
        json_decref(object);
    } else {
        print_lease(lease);
        if (options->all_namespaces) {
            fputs(" namespace=", stdout);
            print_name(stdout, lease->ns);
        }
        putchar('\n');
    }
    listing->count++;
}

static void end_listing(const struct listing *listing)
{
    const struct options *options = &listing->cli->options;
    if (options->json) {
        json_t *position = json_object();
        json_set(position, "more", json_boolean(listing->more));
        json_set_position(position, listing->last);
        char *tail = json_dumps(position, JSON_ENSURE_ASCII);
        printf("%s], %s\n", listing->count == 0 ? JSON_LIST_HEAD : "",
               tail == nullptr ? "}" : tail + 1);
        free(tail);
        json_decref(position);
    } else if (listing->table != nullptr && listing->count == 0 && options->all_namespaces) {
        complain("no matching leases in any namespace", nullptr);
    } else if (listing->table != nullptr && listing->count == 0) {
        complain("no matching leases in the namespace",
                 options->ns != nullptr ? options->ns : TENURE_NAMESPACE_DEFAULT);
    }
}

/* Adds up the counts of all namespaces, and prints the sum with the position of their list. */
static enum exit_code count_namespaces(const struct cli *cli, struct tenure_call call)
{
    struct namespace_walk walk = {0};
    uint64_t sum = 0;
    call.ns = walk.name;
    while (walk.code == EXIT_CODE_DONE && namespace_walk_next(cli, &walk)) {
        struct tenure_reply *reply = nullptr;
        struct tenure_failure failure;
        if (tenure_count(cli->client, &call, &reply, &failure) == TENURE_ERROR_NONE) {
            sum += reply->count;
            tenure_reply_free(reply);
        } else {
            walk.code = report_failure(cli, &failure);
        }
    }
    if (walk.code == EXIT_CODE_DONE) {
        struct tenure_reply total = *walk.page;
        total.count = sum;
        show_reply_count(cli, &total);
    }
    tenure_reply_free(walk.page);
    return walk.code;
}

static struct table *lease_table_if_terminal(const struct cli *cli)
{
    return screen_is_used(cli) ? table_create_fitted(&headings[cli->options.all_namespaces ? 0 : 1])
                               : nullptr;
}

void show_lease_table(const struct tenure_lease *lease, uint64_t clock_ms)
{
    struct table *table = table_create_fitted(&headings[1]);
    add_lease_row(table, lease, clock_ms);
    table_destroy(table);
}

static void add_lease_row(struct table *table, const struct tenure_lease *lease, uint64_t clock_ms)
{
    table_add(table, COLOUR_NONE, lease->key);
    if (lease->owner == nullptr) {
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
    if (options->state != nullptr) {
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
    if (lease->owner == nullptr) {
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
    if (lease->owner == nullptr) {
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
    if (bytes != nullptr) {
        printf(" %s=", name);
        print_name_bytes(stdout, bytes, len);
    }
}
