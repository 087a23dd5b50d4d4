/* The command table as roff for the manual page, and as shell code for the completion. Both files
 * are kept in the repository, so that building never has to run the program. */
#include "client/cli/help.h"

#include <string.h>

static void print_man_command(const struct cli_command *command);
static void print_man_option(const struct cli_option *option);
static void print_roff(const char *text);
static void print_words(const struct cli_command *command);
static void print_completed_option(const struct cli_option *option);

void help_print_man(void)
{
    puts(".SH COMMANDS");
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        if (row->run != nullptr) {
            print_man_command(row);
        }
    }
    puts(".SH COMMON OPTIONS");
    for (const struct cli_option *option = option_table; option->name != nullptr; option++) {
        if (option->groups == 0) {
            print_man_option(option);
        }
    }
}

void help_print_completion(void)
{
    fputs("        '' | help) echo", stdout);
    print_words(nullptr);
    puts(" help --version ;;");
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        if (row->run == nullptr) {
            printf("        '%s' | 'help %s') echo", row->name, row->name);
        } else {
            printf("        '%s') echo", row->name);
        }
        print_words(row);
        puts(" ;;");
    }
}

static void print_man_command(const struct cli_command *command)
{
    fputs(".TP\n.B ", stdout);
    print_roff(command->name);
    if (command->arguments != nullptr) {
        fputs(" \\fI", stdout);
        print_roff(command->arguments);
    }
    putchar('\n');
    print_roff(command->summary);
    puts(".");
    if (command->description != nullptr) {
        print_roff(command->description);
        putchar('\n');
    }
    puts(".RS");
    for (const struct cli_option *option = option_table; option->name != nullptr; option++) {
        if (option->groups != 0 && command_shows_option(command, option)) {
            print_man_option(option);
        }
    }
    puts(".PP\n.EX");
    print_roff(command->example);
    puts("\n.EE\n.RE");
}

static void print_man_option(const struct cli_option *option)
{
    fputs(".TP\n.B ", stdout);
    if (option->letter != nullptr) {
        print_roff(option->letter);
        fputs(", ", stdout);
    }
    print_roff(option->name);
    if (option->value != nullptr) {
        fputs(" \\fI", stdout);
        print_roff(option->value);
    }
    putchar('\n');
    print_roff(option->help);
    putchar('\n');
}

/* Prints `text` as roff, with the parts between backquotes in bold. */
static void print_roff(const char *text)
{
    bool is_bold = false;
    for (const char *at = text; *at != '\0'; at++) {
        if (*at == '`') {
            is_bold = !is_bold;
            fputs(is_bold ? "\\fB" : "\\fR", stdout);
        } else if (*at == '-') {
            fputs("\\-", stdout);
        } else {
            putchar(*at);
        }
    }
}

/* Prints the words that may follow a command or group, in the notation of completion.sh. NULL
 * stands for `tenure` itself. */
static void print_words(const struct cli_command *command)
{
    if (command != nullptr && command->arguments != nullptr && strstr(command->arguments, "FILE")) {
        fputs(" FILE", stdout);
    }
    size_t count = 0;
    for (const struct cli_command *row = command_table; row->name != nullptr; row++) {
        const char *word = command_word_in(row, command);
        if (word != nullptr) {
            printf("%s %s", ++count % 6 == 0 ? " \\\n           " : "", word);
        }
    }
    for (const struct cli_option *option = option_table; option->name != nullptr; option++) {
        if (command != nullptr && (option->groups & command->groups) != 0) {
            fputs(++count % 6 == 0 ? " \\\n           " : "", stdout);
            print_completed_option(option);
        }
    }
}

static void print_completed_option(const struct cli_option *option)
{
    const char *value = option->value;
    printf(" %s%s", option->name, value != nullptr ? "=" : "");
    if (value != nullptr && (strcmp(value, "FILE") == 0 || strcmp(value, "DIR") == 0 ||
                             strchr(value, '|') != nullptr)) {
        for (const char *at = value; *at != '\0'; at++) {
            putchar(*at == '|' ? ',' : *at);
        }
    }
}
