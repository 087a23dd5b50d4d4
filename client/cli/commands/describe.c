/* describe, withdraw: who holds and who waits for a key, and which keys have permits or a queue. */
#include "client/cli/cli.h"

#include <inttypes.h>
#include <string.h>

#include "client/cli/commands/namespaces.h"
#include "client/cli/interrupt.h"
#include "client/cli/permit_options.h"
#include "client/cli/screen.h"
#include "client/cli/why.h"

#define KEY_LEN_MAX 512u
#define PAGE_MAX    1000u /* the holders in a page */
#define OTHERS_MAX  200u  /* the namespaces in which a free key is looked for, with a read each */

/* Where the rows of one description go: into a table, into JSON arrays, or else out as lines. */
struct listing {
    const char *key;   /* the described key */
    const json_t *why; /* from why_fetch(), or NULL */
    struct table *table;
    json_t *object;
};

static enum exit_code describe_key(const struct cli *cli, json_t *why, bool *out_is_free);
static bool is_free(const struct tenure_description *page);
static const char *own_namespace(const struct cli *cli);
static void show_other_namespaces(const struct cli *cli, const char *key, const char *shown);
static void show_head(const struct cli *cli, const struct tenure_description *page,
                      struct listing *listing);
static json_t *json_of_head(const struct tenure_lease *lease,
                            const struct tenure_description *page);
static void show_holders(const struct cli *cli, const struct tenure_description *page,
                         const struct listing *listing);
static void show_share(const struct listing *listing, const struct tenure_share *share, bool waits,
                       uint64_t clock_ms);
static json_t *json_of_share(const struct tenure_share *share, bool waits);
static void json_set_weight(json_t *object, uint64_t weight);
static enum exit_code list_queues(const struct cli *cli, json_t *why);
static json_t *count_contenders(const json_t *why);
static void show_queue(const struct tenure_reply *row, uint64_t waiting, struct table *table,
                       json_t *array);

enum exit_code command_describe(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count > (options->prefix == nullptr ? 1 : 0)) {
        return usage_error(cli, "expected one key, or --prefix, or neither", nullptr);
    }
    struct tenure_failure failure;
    json_t *why = nullptr;
    if ((options->why || screen_is_used(cli)) &&
        (why = why_fetch(cli, nullptr, &failure)) == nullptr) {
        return report_failure(cli, &failure);
    }
    const char *key = options->arg_count == 1 ? options->args[0] : nullptr;
    bool was_free = false;
    enum exit_code code =
        key != nullptr ? describe_key(cli, why, &was_free) : list_queues(cli, why);
    if (code == EXIT_CODE_DONE && why != nullptr && !options->json) {
        fputs(key != nullptr ? "\n" : "", stdout);
        why_print(cli, why, key);
        const char *shown = why_print_redis(cli, why, key);
        if (was_free) {
            show_other_namespaces(cli, key, shown);
        }
    }
    json_decref(why);
    return code;
}

enum exit_code command_withdraw(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(cli, "expected one key", nullptr);
    }
    const struct tenure_item item = {.key = cli->options.args[0]};
    const struct tenure_permit_call ask = {.call = {.items = &item, .item_count = 1}};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (call_interruptibly(cli, tenure_withdraw, ask, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    show_reply_count(cli, reply);
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

/* --- one key ---------------------------------------------------------------------------------- */

static enum exit_code describe_key(const struct cli *cli, json_t *why, bool *out_is_free)
{
    const struct tenure_item item = {.key = cli->options.args[0]};
    struct tenure_call call = {.stale = cli->options.stale, .items = &item, .item_count = 1};
    struct listing listing = {.key = item.key, .why = why};
    struct tenure_description *page = nullptr;
    struct tenure_failure failure;
    enum tenure_error error = TENURE_ERROR_NONE;
    do {
        struct tenure_description *previous = page;
        error = tenure_describe(cli->client, &call, &page, &failure);
        if (error != TENURE_ERROR_NONE) {
            break;
        }
        if (previous == nullptr) {
            *out_is_free = is_free(page);
            show_head(cli, page, &listing);
        } else {
            tenure_reply_free(&previous->reply);
        }
        show_holders(cli, page, &listing);
        for (size_t i = 0; i < page->waiter_count; i++) {
            show_share(&listing, &page->waiters[i], true, page->reply.clock_ms);
            if (listing.table != nullptr) {
                table_end_row(listing.table);
            }
        }
        call.after = page->resume;
    } while (call.after != nullptr && !ferror(stdout));
    table_destroy(listing.table);
    if (error == TENURE_ERROR_NONE && listing.object != nullptr) {
        (void)json_object_update(listing.object, why);
        json_set_position(listing.object, &page->reply);
        json_print(json_incref(listing.object));
    }
    json_decref(listing.object);
    tenure_reply_free(page != nullptr ? &page->reply : nullptr);
    return error == TENURE_ERROR_NONE ? EXIT_CODE_DONE : report_failure(cli, &failure);
}

static bool is_free(const struct tenure_description *page)
{
    return page->reply.leases[0].owner == nullptr && page->holding == 0;
}

static const char *own_namespace(const struct cli *cli)
{
    return cli->options.ns != nullptr ? cli->options.ns : TENURE_NAMESPACE_DEFAULT;
}

/* Names the other namespaces in which `key` is held, except `shown`, which may be NULL. The walk
 * yields only those that the caller may read. */
static void show_other_namespaces(const struct cli *cli, const char *key, const char *shown)
{
    const struct tenure_item item = {.key = key};
    struct namespace_walk walk = {0};
    for (unsigned count = 0; namespace_walk_next(cli, &walk); count++) {
        if (count == OTHERS_MAX) {
            printf("Only the first %u namespaces were searched for that key.\n", OTHERS_MAX);
            break;
        }
        if (strcmp(walk.name, own_namespace(cli)) == 0 ||
            (shown != nullptr && strcmp(walk.name, shown) == 0)) {
            continue;
        }
        const struct tenure_call call = {
            .ns = walk.name, .stale = cli->options.stale, .items = &item, .item_count = 1};
        struct tenure_description *page = nullptr;
        struct tenure_failure failure;
        if (tenure_describe(cli->client, &call, &page, &failure) != TENURE_ERROR_NONE) {
            (void)report_failure(cli, &failure);
            break;
        }
        if (!is_free(page)) {
            fputs("That key is held in another namespace: --namespace ", stdout);
            print_name(stdout, walk.name);
            putchar('\n');
        }
        tenure_reply_free(&page->reply);
    }
    tenure_reply_free(walk.page);
}

/* Shows the key's own lease and its totals, and prepares `listing` for the rows. */
static void show_head(const struct cli *cli, const struct tenure_description *page,
                      struct listing *listing)
{
    static const char *const headings[] = {"KEY",        "STATE",        "OWNER", "WEIGHT",
                                           "LIMIT",      "TOKEN/TICKET", "FOR",   "EXPIRES",
                                           "BLOCKED AT", "META",         nullptr};
    struct tenure_lease lease = page->reply.leases[0];
    lease.key = cli->options.args[0];
    if (cli->options.json) {
        listing->object = json_of_head(&lease, page);
        return;
    }
    bool for_person = listing->why != nullptr;
    if (for_person) {
        print_key(stdout, lease.key);
        if (page->holding > 0) {
            printf(": %s in use, %" PRIu64 " holding", amount_text(page->used, "all").text,
                   page->holding);
        } else if (lease.owner != nullptr) {
            fputs(": held", stdout);
        } else {
            fputs(": free in namespace ", stdout);
            print_name(stdout, own_namespace(cli));
        }
        size_t contenders = json_array_size(json_object_get(listing->why, "contenders"));
        printf(", %" PRIu64 " %s\n", max_u64(page->waiting, contenders),
               why_is_partial(listing->why) ? "known to wait, maybe more" : "waiting");
    } else {
        print_lease(&lease);
        if (lease.owner != nullptr) {
            printf(" held_ms=%" PRIu64, sub_or_zero_u64(page->reply.clock_ms, lease.since_ms));
        }
        printf(" used=%s holding=%" PRIu64 " waiting=%" PRIu64 "\n",
               amount_text(page->used, "all").text, page->holding, page->waiting);
    }
    if (for_person && lease.owner != nullptr) {
        show_lease_table(&lease, page->reply.clock_ms);
    }
    for (size_t i = 0; i < page->permit_count; i++) {
        const struct tenure_permit *permit = &page->permits[i];
        uint64_t weight = permit->exclusive ? TENURE_WHOLE_KEY : permit->weight;
        fputs(for_person ? "with a permit on " : "", stdout);
        print_key(stdout, permit->key);
        printf(for_person ? ", weight %s\n" : " permit weight=%s\n",
               amount_text(weight, "all").text);
    }
    if (for_person && page->holder_count + page->waiter_count > 0) {
        putchar('\n');
        listing->table = table_create_fitted(headings);
    }
}

static json_t *json_of_head(const struct tenure_lease *lease, const struct tenure_description *page)
{
    json_t *permits = json_array();
    for (size_t i = 0; i < page->permit_count; i++) {
        const struct tenure_permit *permit = &page->permits[i];
        json_t *object = json_object();
        json_set(object, "key", json_text(permit->key));
        json_set_weight(object, permit->exclusive ? TENURE_WHOLE_KEY : permit->weight);
        if (permit->limit != 0) {
            json_set(object, "limit", json_number(permit->limit));
        }
        json_array_append_new(permits, object);
    }
    json_t *object = json_object();
    json_set(object, "key", json_text(lease->key));
    json_set(object, "lease", json_of_lease(lease));
    json_set(object, "permits", permits);
    json_set(object, "used", json_number(page->used));
    json_set(object, "holding", json_number(page->holding));
    json_set(object, "waiting", json_number(page->waiting));
    json_set(object, "holders", json_array());
    json_set(object, "waiters", json_array());
    return object;
}

/* A table also shows the holders' metadata, which takes a read of their leases. */
static void show_holders(const struct cli *cli, const struct tenure_description *page,
                         const struct listing *listing)
{
    struct tenure_item items[PAGE_MAX] = {{0}};
    struct tenure_call call = {.stale = cli->options.stale, .items = items};
    for (; call.item_count < min_u64(page->holder_count, PAGE_MAX); call.item_count++) {
        items[call.item_count].key = page->holders[call.item_count].key;
    }
    struct tenure_reply *reply = nullptr;
    if (listing->table != nullptr && call.item_count > 0) {
        (void)tenure_owner(cli->client, &call, &reply, nullptr);
    }
    for (size_t i = 0; i < page->holder_count; i++) {
        show_share(listing, &page->holders[i], false, page->reply.clock_ms);
        const struct tenure_lease *lease = reply != nullptr && i < reply->lease_count
                                               ? &reply->leases[i]
                                               : &(struct tenure_lease){0};
        if (listing->table != nullptr) {
            table_add_bytes(listing->table, lease->meta, lease->meta_len);
        }
    }
    tenure_reply_free(reply);
}

static void show_share(const struct listing *listing, const struct tenure_share *share, bool waits,
                       uint64_t clock_ms)
{
    const char *state = waits ? "waits" : "holds";
    uint64_t for_ms = sub_or_zero_u64(clock_ms, share->since_ms);
    struct amount_text weight = amount_text(share->weight, "all");
    struct amount_text limit = amount_text(share->limit, "none");
    struct amount_text number;
    (void)snprintf(number.text, sizeof number.text, "%" PRIu64, share->number);
    if (listing->object != nullptr) {
        json_array_append_new(json_object_get(listing->object, waits ? "waiters" : "holders"),
                              json_of_share(share, waits));
    } else if (listing->table != nullptr) {
        table_add(listing->table, COLOUR_NONE, share->key);
        table_add(listing->table, waits ? COLOUR_YELLOW : COLOUR_GREEN, state);
        table_add(listing->table, COLOUR_NONE, share->owner);
        table_add_words(listing->table, weight.text);
        table_add_words(listing->table, share->limit != TENURE_WHOLE_KEY ? limit.text : "");
        table_add_words(listing->table, number.text);
        table_add(listing->table, COLOUR_NONE, duration_rough(for_ms).text);
        table_add(listing->table, COLOUR_NONE, duration_rough(share->ms_left).text);
        bool elsewhere =
            share->blocked_key != nullptr && strcmp(share->blocked_key, listing->key) != 0;
        table_add(listing->table, COLOUR_NONE, elsewhere ? share->blocked_key : "");
    } else {
        print_key(stdout, share->key);
        printf(" %s %s=%s weight=%s", state, waits ? "ticket" : "token", number.text, weight.text);
        if (share->limit != TENURE_WHOLE_KEY) {
            printf(" limit=%s", limit.text);
        }
        printf(" %s_ms=%" PRIu64 " ms_left=%" PRIu64 " owner=", waits ? "waited" : "held", for_ms,
               share->ms_left);
        print_name(stdout, share->owner);
        if (share->blocked_key != nullptr) {
            fputs(" blocked=", stdout);
            print_name(stdout, share->blocked_key);
        }
        putchar('\n');
    }
}

static json_t *json_of_share(const struct tenure_share *share, bool waits)
{
    json_t *object = json_object();
    json_set(object, "key", json_text(share->key));
    json_set(object, "owner", json_text(share->owner));
    json_set(object, waits ? "ticket" : "token", json_number(share->number));
    if (!waits) {
        json_set(object, "state", json_text(tenure_state_name(share->state)));
    } else if (share->blocked_key != nullptr) {
        json_set(object, "blocked_key", json_text(share->blocked_key));
    }
    json_set_weight(object, share->weight);
    if (share->limit != TENURE_WHOLE_KEY) {
        json_set(object, "limit", json_number(share->limit));
    }
    json_set(object, "since_ms", json_number(share->since_ms));
    json_set(object, "ms_left", json_number(share->ms_left));
    return object;
}

static void json_set_weight(json_t *object, uint64_t weight)
{
    if (weight >= TENURE_WHOLE_KEY) {
        json_set(object, "exclusive", json_true());
    } else {
        json_set(object, "weight", json_number(weight));
    }
}

/* --- all keys --------------------------------------------------------------------------------- */

static enum exit_code list_queues(const struct cli *cli, json_t *why)
{
    static const char *const headings[] = {"KEY", "WAITING", "USED", "LIMIT", "HOLDERS", nullptr};
    struct table *table =
        why != nullptr && !cli->options.json ? table_create_fitted(headings) : nullptr;
    json_t *unlisted = count_contenders(table != nullptr ? why : nullptr);
    json_t *array = cli->options.json ? json_array() : nullptr;
    struct tenure_call call = {.stale = cli->options.stale, .prefix = cli->options.prefix};
    char after[KEY_LEN_MAX + 1];
    bool is_empty = json_object_size(unlisted) == 0 && !why_is_partial(why);
    for (bool more = true; more;) {
        struct tenure_reply *page = nullptr;
        struct tenure_failure failure;
        if (tenure_queues(cli->client, &call, &page, &failure) != TENURE_ERROR_NONE) {
            table_destroy(table);
            json_decref(array);
            json_decref(unlisted);
            return report_failure(cli, &failure);
        }
        for (size_t i = 0; i < reply_row_count(page); i++) {
            struct tenure_reply row = reply_row(page, i);
            const char *key = reply_text(&row, "key");
            uint64_t waiting = reply_number(&row, "waiting") +
                               (uint64_t)json_integer_value(json_object_get(unlisted, key));
            json_object_del(unlisted, key);
            /* Each waiter of a semaphore also has a ticket for a key of its own. */
            if (reply_number(&row, "used") > 0 || waiting > 1) {
                show_queue(&row, waiting, table, array);
                is_empty = false;
            }
            (void)snprintf(after, sizeof after, "%s", key);
            call.after = after;
        }
        more = page->more && reply_row_count(page) > 0 && !ferror(stdout);
        tenure_reply_free(page);
    }
    for (void *at = json_object_iter(unlisted); at != nullptr;
         at = json_object_iter_next(unlisted, at)) {
        table_add(table, COLOUR_NONE, json_object_iter_key(at));
        table_add_number(table, (uint64_t)json_integer_value(json_object_iter_value(at)));
        table_end_row(table);
    }
    json_decref(unlisted);
    if (table != nullptr && is_empty) {
        complain("no matching key has permits or waiters in the namespace", own_namespace(cli));
    }
    table_destroy(table);
    if (array != nullptr) {
        json_t *object = json_object();
        json_set(object, "queues", array);
        (void)json_object_update(object, why);
        json_print(object);
    }
    return EXIT_CODE_DONE;
}

/* Returns a new object with the number of waiters without a ticket, by the key that blocks them. */
static json_t *count_contenders(const json_t *why)
{
    const json_t *rows = json_object_get(why, "contenders");
    json_t *counts = json_object();
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const char *key = "";
        (void)json_unpack(json_array_get(rows, i), "{s?s s?s}", "key", &key, "blocked_key", &key);
        json_set(counts, key, json_integer(json_integer_value(json_object_get(counts, key)) + 1));
    }
    return counts;
}

/* Adds one key to `table` or `array` if either is given, and otherwise prints it as a line. */
static void show_queue(const struct tenure_reply *row, uint64_t waiting, struct table *table,
                       json_t *array)
{
    struct amount_text used = amount_text(reply_number(row, "used"), "all");
    struct amount_text limit = amount_text(reply_number(row, "limit"), "none");
    if (table != nullptr) {
        table_add(table, COLOUR_NONE, reply_text(row, "key"));
        table_add_number(table, waiting);
        table_add_words(table, used.text);
        table_add_words(table, limit.text);
        /* `holders` counts permits, and so not the lease that locks the key itself. */
        bool is_locked = reply_number(row, "used") >= TENURE_WHOLE_KEY;
        table_add_number(table, is_locked ? 1 : reply_number(row, "holders"));
    } else if (array != nullptr) {
        json_t *object = json_object();
        for (size_t i = 0; i < row->field_count; i++) {
            json_set(object, row->fields[i].name, json_of_field(&row->fields[i]));
        }
        json_array_append_new(array, object);
    } else {
        print_key(stdout, reply_text(row, "key"));
        printf(" used=%s limit=%s holders=%" PRIu64 " waiting=%" PRIu64 "\n", used.text, limit.text,
               reply_number(row, "holders"), waiting);
    }
}
