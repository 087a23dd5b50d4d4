/* `tenure help`, -h and --help, and the answer to a mistyped command. */
#include "client/cli/help.h"

#include <string.h>

#include "client/cli/screen.h"
#include "fsm/base/suggest.h"

#define OPTION_COLUMN 23

static void print_overview(FILE *out);
static void print_commands(FILE *out, const struct cli_command *group);
static void print_options(FILE *out, const struct cli_command *command);
static void print_lines(FILE *out, const char *text);
static const char *closest_command(const struct cli_command *group, const char *typed);
static void consider_command(struct suggestion *suggestion, const char *word, const char *name);

void help_print(FILE *out, const struct cli_command *command)
{
    if (command == nullptr) {
        print_overview(out);
        return;
    }
    const char *arguments = command->arguments != nullptr ? command->arguments : "";
    fprintf(out, "Usage: tenure %s%s [OPTIONS]%s%s\n\n%s.\n", command->name,
            command->run == nullptr ? " COMMAND" : "", arguments[0] == '\0' ? "" : " ", arguments,
            command->summary);
    if (command->description != nullptr) {
        fputc('\n', out);
        screen_wrap(out, command->description, 0);
    }
    if (command->run == nullptr) {
        fputs("\nCommands:\n", out);
        print_commands(out, command);
        fputs("\nExample:\n", out);
        print_lines(out, command->example);
        fprintf(out, "\nRun `tenure help %s COMMAND` for options and exit codes.\n", command->name);
        return;
    }
    print_options(out, command);
    fputs("\nExample:\n", out);
    print_lines(out, command->example);
    fputs("\nExit codes:\n", out);
    print_lines(out,
                command->exit_codes != nullptr ? command->exit_codes : command_exit_codes_usual);
}

void help_refuse(const struct cli_command *group, const char *typed)
{
    char what[64];
    (void)snprintf(what, sizeof what, "%s %s%scommand", typed == nullptr ? "missing" : "unknown",
                   group == nullptr ? "" : group->name, group == nullptr ? "" : " ");
    complain(what, typed);
    const char *closest = typed == nullptr ? nullptr : closest_command(group, typed);
    if (closest != nullptr) {
        fprintf(stderr, "Did you mean `tenure %s`?\n", closest);
        if (strcmp(typed, "join") == 0) {
            fputs("A new node joins with that token: `tenured --join TOKEN`.\n", stderr);
        }
    } else {
        help_print(stderr, group);
    }
    if (typed != nullptr && (strcmp(typed, "lease") == 0 || strcmp(typed, "session") == 0 ||
                             strcmp(typed, "put") == 0 || strcmp(typed, "kv") == 0)) {
        hint("A lease is granted with its key: `tenure claim KEY --ttl 30s --owner NAME`.");
    }
}

static void print_overview(FILE *out)
{
    fputs("Usage: tenure COMMAND [OPTIONS] [ARGUMENTS]\n\n"
          "Acquire, renew and inspect ownership leases, and manage a Tenure cluster.\n"
          "Talks to a node through its socket or a tenure:// URL (--socket, TENURE_SOCKET).\n",
          out);
    print_commands(out, nullptr);
    fputs("\nRun `tenure help COMMAND` for options, an example and exit codes, and\n"
          "`tenure --version` for the version. To try it out: `tenure cluster dev 3`.\n",
          out);
}

static void print_commands(FILE *out, const struct cli_command *group)
{
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        const char *word = command_word_in(row, group);
        if (word != nullptr && row->section != nullptr) {
            fprintf(out, "\n%s:\n", row->section);
        }
        if (word != nullptr) {
            fprintf(out, "  %-17s %s\n", word, row->summary);
        }
    }
}

static void print_options(FILE *out, const struct cli_command *command)
{
    fputs("\nOptions:\n", out);
    for (const struct cli_option *option = option_table; option->name != nullptr; option++) {
        if (!command_shows_option(command, option)) {
            continue;
        }
        char label[48];
        (void)snprintf(label, sizeof label, "%s%s%s %s", option->letter ? option->letter : "",
                       option->letter ? ", " : "", option->name,
                       option->value ? option->value : "");
        if (option->value != nullptr && strlen(label) >= OPTION_COLUMN - 2) {
            fprintf(out, "  %s\n%*s", label, OPTION_COLUMN, "");
        } else {
            fprintf(out, "  %-*s", OPTION_COLUMN - 2, label);
        }
        screen_wrap(out, option->help, OPTION_COLUMN);
    }
}

static void print_lines(FILE *out, const char *text)
{
    for (const char *line = text; *line != '\0'; line += strspn(line, "\n")) {
        size_t len = strcspn(line, "\n");
        fprintf(out, "  %.*s\n", (int)len, line);
        line += len;
    }
}

/* Returns the command most similar to `typed`, or NULL. It searches all groups, so that `tenure
 * init` suggests `tenure cluster init`. In a tie the command in `group` wins. */
static const char *closest_command(const struct cli_command *group, const char *typed)
{
    /* Names that other tools use, each with the equivalent command here. */
    static const char *const synonyms[][2] = {
        {"lock", "hold"},       {"unlock", "release"},       {"campaign", "elect"},
        {"get", "owner"},       {"health", "doctor"},        {"join", "cluster invite"},
        {"ls", "list"},         {"backup", "snapshot save"}, {"version", "--version"},
        {"queues", "describe"}, {"info", "status"},          {"leases", "list"},
        {"nodes", "members"},   {"peers", "members"},        {"replicas", "members"},
        {"del", "release"},     {"delete", "release"},       {"semaphore", "hold"},
    };
    if (group != nullptr && strcmp(group->name, "snapshot") == 0 && strcmp(typed, "status") == 0) {
        return "snapshot inspect";
    }
    if (group != nullptr && strcmp(group->name, "cluster") == 0 && strcmp(typed, "leader") == 0) {
        return "status"; /* `tenure leader` is about the application's elections */
    }
    struct suggestion suggestion = {.typed = typed};
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        const char *word = command_word_in(row, group);
        if (word != nullptr) {
            consider_command(&suggestion, word, row->name);
        }
    }
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        const char *blank = strchr(row->name, ' ');
        consider_command(&suggestion, blank != nullptr ? blank + 1 : row->name, row->name);
    }
    for (size_t i = 0; i < sizeof synonyms / sizeof synonyms[0]; i++) {
        consider_command(&suggestion, synonyms[i][0], synonyms[i][1]);
    }
    return suggestion.best;
}

static void consider_command(struct suggestion *suggestion, const char *word, const char *name)
{
    /* These end leases, or change members, keys or data. */
    static const char *const destroying[] = {
        "take",
        "release",
        "release-all",
        "teardown",
        "purge",
        "cluster leave",
        "cluster remove",
        "cluster replace",
        "cluster revoke",
        "cluster recover",
        "cluster rotate-keys",
        "cluster rotate-authority",
        "snapshot restore",
        "withdraw",
        "access revoke",
        "access unbind",
        "access remove",
    };
    for (size_t i = 0; i < sizeof destroying / sizeof destroying[0]; i++) {
        if (strcmp(name, destroying[i]) == 0) {
            suggestion_consider_strictly(suggestion, word, name);
            return;
        }
    }
    suggestion_consider(suggestion, word, name);
}
