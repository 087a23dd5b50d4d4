/* doctor: what is wrong with the cluster, as the node that is asked sees it, and what to do.
 *
 * It reads nothing but `status`, and prints what client/findings makes of that. */
#include "client/cli/commands/doctor.h"

#include <string.h>

#include "client/cli/screen.h"
#include "client/findings/findings.h"

#define INDENT 4

static void on_finding_of_address(void *ctx, const struct finding *finding);
static void on_finding_text(void *ctx, const struct finding *finding);
static void on_finding_json(void *ctx, const struct finding *finding);

enum exit_code command_doctor(struct cli *cli)
{
    struct tenure_call call = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (tenure_status(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    json_t *findings = json_array();
    unsigned problems = findings_examine(reply, on_finding_json, findings);
    bool healthy = problems == 0;
    bool has_findings = json_array_size(findings) > 0;
    if (!cli->options.json) {
        (void)findings_examine(reply, on_finding_text, cli);
    }
    tenure_reply_free(reply);
    json_t *object = json_object();
    json_set(object, "healthy", json_boolean(healthy));
    json_set(object, "findings", findings);
    if (cli->options.json) {
        json_print(object);
    } else {
        json_decref(object);
        if (!has_findings || !screen_is_used(cli)) { /* scripts rely on these two lines */
            puts(healthy ? "Nothing is wrong." : "See above.");
        } else if (healthy) {
            puts("Nothing has failed, but see above.");
        } else {
            printf("Found %u problem%s.\n", problems, problems == 1 ? "" : "s");
        }
    }
    return healthy ? EXIT_CODE_DONE : EXIT_CODE_REFUSED;
}

unsigned doctor_problem_count(const struct tenure_reply *status)
{
    return findings_examine(status, nullptr, nullptr);
}

void doctor_warn_of_addresses(const struct tenure_reply *status)
{
    (void)findings_examine(status, on_finding_of_address, nullptr);
}

static void on_finding_of_address(void *, const struct finding *finding)
{
    static const char *const names[] = {"name_unresolved", "address_not_up", "listens_on_loopback"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(finding->name, names[i]) == 0) {
            fputs("tenure: ", stderr);
            print_text(stderr, finding->what);
            fputc(' ', stderr);
            print_text(stderr, finding->advice);
            fputc('\n', stderr);
        }
    }
}

/* Prints one finding as text: its name, the related value, what it means, and what to do. */
static void on_finding_text(void *ctx, const struct finding *finding)
{
    const struct cli *cli = ctx;
    const struct tenure_field *shown = finding->shown;
    screen_print(finding->problem ? COLOUR_RED : COLOUR_YELLOW,
                 finding->problem ? "problem" : "note");
    putchar(' ');
    print_text(stdout, finding->name);
    if (shown != nullptr) {
        printf(" (%s: ", shown->name);
        print_field_value(stdout, shown);
        fputc(')', stdout);
    }
    putchar('\n');
    const char *const paragraphs[] = {finding->what, finding->advice};
    for (size_t i = 0; i < sizeof paragraphs / sizeof paragraphs[0]; i++) {
        printf("%*s", INDENT, "");
        if (screen_is_used(cli)) {
            screen_wrap(stdout, paragraphs[i], INDENT);
        } else {
            print_text(stdout, paragraphs[i]);
            putchar('\n');
        }
    }
}

static void on_finding_json(void *ctx, const struct finding *finding)
{
    json_t *object = json_object();
    json_set(object, "name", json_text(finding->name));
    json_set(object, "problem", json_boolean(finding->problem));
    json_set(object, "what", json_text(finding->what));
    json_set(object, "advice", json_text(finding->advice));
    if (finding->shown != nullptr) {
        json_set(object, finding->shown->name, json_of_field(finding->shown));
    }
    json_array_append_new(ctx, object);
}
