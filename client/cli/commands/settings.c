/* cluster settings, cluster set: show and change the cluster's settings and limits. */
#include "client/cli/cli.h"

#include <string.h>

#include "client/cli/screen.h"
#include "fsm/base/suggest.h"

#define SETTINGS_MAX 32u /* the most settings in one call; more than exist */

/* Short names that `cluster set` accepts. Other settings go by the name that `cluster settings`
 * shows. */
static const struct {
    const char *word;
    const char *name;
    bool duration;
} words[] = {
    {"voters", "voters_wanted", false},
    {"standbys", "standbys_wanted", false},
    {"replace_after", "replace_after_ms", true},
    {"tombstone_retention", "tombstone_retention_ms", true},
    {"origin_retention", "origin_retention_ms", true},
};

static void print_settings(const struct tenure_reply *reply);
static void suggest_setting(const char *typed);
static enum exit_code read_setting(const struct cli *cli, const char *name, const char *value,
                                   struct tenure_setting *out_setting);

enum exit_code command_cluster_settings(struct cli *cli)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (tenure_cluster_settings(cli->client, nullptr, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    if (screen_is_used(cli)) {
        print_settings(reply);
    } else {
        show_fields(cli, reply);
    }
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}

enum exit_code command_cluster_set(struct cli *cli)
{
    const struct options *options = &cli->options;
    struct tenure_setting settings[SETTINGS_MAX];
    struct tenure_cluster_call call = {.settings = settings};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (options->arg_count == 0 || options->arg_count % 2 != 0 ||
        options->arg_count / 2 > SETTINGS_MAX) {
        return usage_error(cli, "expected pairs of NAME and VALUE, such as `voters 5`", nullptr);
    }
    for (size_t i = 0; i < options->arg_count; i += 2) {
        enum exit_code code = read_setting(cli, options->args[i], options->args[i + 1],
                                           &settings[call.setting_count++]);
        if (code != EXIT_CODE_DONE) {
            return code;
        }
    }
    if (tenure_cluster_set(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        enum exit_code code = report_failure(cli, &failure);
        if (strcmp(failure.field, "settings") == 0) {
            suggest_setting(failure.value);
        }
        return code;
    }
    tenure_reply_free(reply);
    struct tenure_field fields[SETTINGS_MAX] = {0};
    for (size_t i = 0; i < call.setting_count; i++) {
        fields[i].name = settings[i].name;
        fields[i].number = settings[i].value;
    }
    const struct tenure_reply changed = {.fields = fields, .field_count = call.setting_count};
    if (screen_is_used(cli)) {
        puts("The cluster now has these settings:");
        print_settings(&changed);
    } else {
        show_fields(cli, &changed);
    }
    return EXIT_CODE_DONE;
}

static void print_settings(const struct tenure_reply *reply)
{
    for (size_t i = 0; i < reply->field_count; i++) {
        const struct tenure_field *field = &reply->fields[i];
        const char *unit = strrchr(field->name, '_');
        print_text(stdout, field->name);
        fputs(": ", stdout);
        print_field_value(stdout, field);
        if (unit != nullptr && strcmp(unit, "_ms") == 0) {
            printf(" (%s)", duration_exact(field->number).text);
        }
        putchar('\n');
    }
}

static void suggest_setting(const char *typed)
{
    struct suggestion suggestion = {.typed = typed};
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        suggestion_consider(&suggestion, words[i].word, words[i].word);
    }
    if (suggestion.best != nullptr) {
        fprintf(stderr, "Did you mean %s?\n", suggestion.best);
    }
    fputs("`tenure cluster settings` lists the settings.\n", stderr);
}

static enum exit_code read_setting(const struct cli *cli, const char *name, const char *value,
                                   struct tenure_setting *out_setting)
{
    bool duration = false;
    *out_setting = (struct tenure_setting){.name = name};
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        if (strcmp(name, words[i].word) == 0) {
            out_setting->name = words[i].name;
            duration = words[i].duration;
        } else if (strcmp(name, words[i].name) == 0) { /* a bare number is milliseconds */
            duration = words[i].duration && !parse_u64(value, &out_setting->value);
        }
    }
    if (duration) {
        return duration_parse(value, &out_setting->value)
                   ? EXIT_CODE_DONE
                   : usage_error(cli, "the value must be a duration such as 60s or 5m, got", value);
    }
    return parse_u64(value, &out_setting->value)
               ? EXIT_CODE_DONE
               : usage_error(cli, "the value must be a whole number, got", value);
}
