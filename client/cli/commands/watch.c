/* watch: the changes of leases as they happen, a line each. */
#include "client/cli/cli.h"

static void show(const struct tenure_change *change, bool with_namespace);
static json_t *json_of_change(const struct tenure_change *change, const char *resume);

/* Prints changes until the program is interrupted, the watch fails, or standard output fails. */
enum exit_code command_watch(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count > 1) {
        return usage_error(cli, "expected at most one key; use --prefix in place of",
                           options->args[1]);
    }
    const struct tenure_watch_options wanted = {
        .key = options->arg_count > 0 ? options->args[0] : nullptr,
        .prefix = options->prefix,
        .owner = options->owner,
        .from = options->from,
        .all_namespaces = options->all_namespaces,
    };
    struct tenure_watch *watch = nullptr;
    struct tenure_failure failure;
    if (tenure_watch_create(cli->client, &wanted, &watch, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    bool begun = options->from != nullptr;
    enum exit_code code = EXIT_CODE_DONE;
    while (code == EXIT_CODE_DONE && !ferror(stdout)) {
        const struct tenure_change *change = nullptr;
        if (tenure_watch_next(watch, 0, &change, &failure) != TENURE_ERROR_NONE) {
            code = report_failure(cli, &failure);
        } else if (change != nullptr && options->json) {
            json_print(json_of_change(change, tenure_watch_resume(watch)));
        } else if (change != nullptr && change->kind != TENURE_CHANGE_LIST_AGAIN) {
            show(change, options->all_namespaces);
        } else if (change != nullptr && begun) {
            complain("some changes were missed; run `tenure list` for the current leases", nullptr);
        }
        begun = begun || change != nullptr;
        (void)fflush(stdout);
    }
    tenure_watch_destroy(watch);
    return code;
}

static void show(const struct tenure_change *change, bool with_namespace)
{
    print_key(stdout, change->key);
    printf(" %s token=%llu state=%s owner=", tenure_change_name(change->kind),
           (unsigned long long)change->token, tenure_state_name(change->state));
    print_name(stdout, change->owner);
    if (change->previous_owner != nullptr) {
        fputs(" taken_from=", stdout);
        print_name(stdout, change->previous_owner);
    }
    if (with_namespace) {
        fputs(" namespace=", stdout);
        print_name(stdout, change->ns);
    }
    fputc('\n', stdout);
}

static json_t *json_of_change(const struct tenure_change *change, const char *resume)
{
    json_t *object = json_object();
    json_set(object, "change", json_text(tenure_change_name(change->kind)));
    if (change->kind != TENURE_CHANGE_LIST_AGAIN) {
        json_set(object, "key", json_text(change->key));
        json_set(object, "namespace", json_text(change->ns));
        json_set(object, "owner", json_text(change->owner));
        json_set(object, "state", json_text(tenure_state_name(change->state)));
        json_set(object, "token", json_number(change->token));
        json_set(object, "index", json_number(change->index));
        json_set(object, "place", json_number(change->place));
    }
    if (change->previous_owner != nullptr) {
        json_set(object, "previous_owner", json_text(change->previous_owner));
    }
    if (resume != nullptr) {
        json_set(object, "resume", json_text(resume));
    }
    return object;
}
