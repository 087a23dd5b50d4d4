/* renew-all, release-all, purge: whole sets of leases. */
#include "client/cli/cli.h"

#include "client/cli/default_ttl.h"
#include "client/cli/interrupt.h"
#include "client/cli/screen.h"

static enum exit_code preview_purge(const struct cli *cli);
static enum exit_code show_count(const struct cli *cli, const char *label,
                                 struct tenure_reply *reply);
static json_t *json_of_departure(const struct tenure_departure *departure);

enum exit_code command_renew_all(struct cli *cli)
{
    const struct options *options = &cli->options;
    struct tenure_call call = {
        .ttl_ms = options->ttl_ms,
        .has_set_version = options->has_set_version,
        .set_version = options->set_version,
    };
    const struct tenure_permit_call ask = {.call = call};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    enum tenure_error error = options->has_ttl
                                  ? call_interruptibly(cli, tenure_renew_all, ask, &reply, &failure)
                                  : renew_all_by_own_ttls(cli, &call, &reply, &failure);
    if (error != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    json_t *departures = options->json ? json_array() : nullptr;
    if (departures == nullptr) {
        printf("renewed=%llu set_version=%llu%s\n", (unsigned long long)reply->count,
               (unsigned long long)reply->set_version, reply->list_again ? " list_again=yes" : "");
    }
    for (size_t i = 0; i < reply->departure_count; i++) {
        const struct tenure_departure *departure = &reply->departures[i];
        if (departures != nullptr) {
            json_array_append_new(departures, json_of_departure(departure));
        } else {
            fputs("left ", stdout);
            print_key(stdout, departure->key);
            printf(" token=%llu reason=%s\n", (unsigned long long)departure->token,
                   tenure_reason_name(departure->reason));
        }
    }
    if (departures != nullptr) {
        json_t *object = json_object();
        json_set(object, "owner", json_text(tenure_client_owner(cli->client)));
        json_set(object, "count", json_number(reply->count));
        json_set(object, "set_version", json_number(reply->set_version));
        json_set(object, "list_again", json_boolean(reply->list_again));
        json_set(object, "departures", departures);
        json_set_position(object, reply);
        json_print(object);
    }
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

enum exit_code command_release_all(struct cli *cli)
{
    const struct tenure_permit_call ask = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (call_interruptibly(cli, tenure_release_all, ask, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    return show_count(cli, "ended", reply);
}

enum exit_code command_purge(struct cli *cli)
{
    const struct tenure_permit_call ask = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (cli->options.dry_run || screen_should_ask(cli)) {
        enum exit_code code = preview_purge(cli);
        if (code != EXIT_CODE_DONE || cli->options.dry_run) {
            return code;
        }
    }
    if (call_interruptibly(cli, tenure_purge, ask, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    return show_count(cli, "ended", reply);
}

/* Counts the leases that a purge would end. With --dry-run it prints the count; otherwise it asks
 * the user to confirm the purge. */
static enum exit_code preview_purge(const struct cli *cli)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_count(cli->client, nullptr, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    if (cli->options.dry_run) {
        return show_count(cli, "would_end", reply);
    }
    char question[256];
    (void)snprintf(question, sizeof question,
                   "End every lease and teardown marker in the namespace %s (%llu now)?",
                   cli->options.ns != nullptr ? cli->options.ns : TENURE_NAMESPACE_DEFAULT,
                   (unsigned long long)reply->count);
    tenure_reply_free(reply);
    return screen_confirm(question) ? EXIT_CODE_DONE : EXIT_CODE_REFUSED;
}

/* Prints the reply's count, and frees the reply. */
static enum exit_code show_count(const struct cli *cli, const char *label,
                                 struct tenure_reply *reply)
{
    if (cli->options.json) {
        json_t *object = json_object();
        json_set(object, "count", json_number(reply->count));
        json_set_position(object, reply);
        json_print(object);
    } else if (screen_is_used(cli)) {
        printf("%s %llu lease%s in the namespace ", cli->options.dry_run ? "Would end" : "Ended",
               (unsigned long long)reply->count, reply->count == 1 ? "" : "s");
        print_text(stdout, cli->options.ns != nullptr ? cli->options.ns : TENURE_NAMESPACE_DEFAULT);
        puts(".");
    } else {
        printf("%s=%llu\n", label, (unsigned long long)reply->count);
    }
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

static json_t *json_of_departure(const struct tenure_departure *departure)
{
    json_t *object = json_object();
    json_set(object, "key", json_text(departure->key));
    json_set(object, "token", json_number(departure->token));
    json_set(object, "reason", json_text(tenure_reason_name(departure->reason)));
    return object;
}
