/* The commands and options of `tenure`, with their descriptions. The parser, the help, the manual
 * page and the shell completion all read these rows, so they cannot disagree. */
#ifndef CLIENT_CLI_COMMAND_TABLE_H_
#define CLIENT_CLI_COMMAND_TABLE_H_

#include "client/cli/cli.h"

struct cli_command {
    /* The command's full name, such as "take" or "cluster init". NULL ends the table. */
    const char *name;
    const char *section;   /* heading that the help prints before this row; may be NULL */
    const char *arguments; /* the positional arguments, as the usage line shows them; may be NULL */
    uint64_t groups;       /* bit mask of the OPTION_GROUP_ values that it accepts */
    /* Runs the command and returns its exit code. NULL for a group of commands, such as
     * "cluster". */
    enum exit_code (*run)(struct cli *cli);
    const char *summary;     /* one line for the list of commands */
    const char *description; /* one paragraph for the command's help; may be NULL */
    const char *example;     /* example command lines, separated by newlines */
    /* The help text on the command's exit codes; NULL for the usual text,
     * command_exit_codes_usual. */
    const char *exit_codes;
};

enum option_kind {
    OPTION_KIND_FLAG,
    OPTION_KIND_TEXT,
    OPTION_KIND_NUMBER,
    OPTION_KIND_DURATION,
    OPTION_KIND_PERMIT, /* text that may be given several times, kept in options.permits */
};

/* A command-line option. An option that means different things in different commands has one row
 * for each meaning. */
struct cli_option {
    const char *name;  /* such as "--ttl"; NULL ends the table */
    const char *value; /* how the help shows the value: FILE, DIR, own|del and so on */
    enum option_kind kind;
    /* The OPTION_GROUP_ bits of the commands that accept this option; 0 if all commands do. */
    uint64_t groups;
    size_t offset; /* offset of the option's value in struct options */
    /* Offset in struct options of the `has_` flag that records that the option was given. Only for
     * numbers and durations. */
    size_t flag;
    const char *rule; /* the error message for an invalid number or duration */
    const char *help;
    const char *letter; /* the short form, such as "-h"; may be NULL */
};

extern const struct cli_command command_table[];
extern const struct cli_option option_table[];
extern const char command_exit_codes_usual[];

/* Returns the command that the first words of `argv` name, or NULL if none, and sets *out_words to
 * the number of words matched. If the words name only a group of commands, such as "cluster",
 * returns the table's row for that group. */
const struct cli_command *command_find(int argc, char **argv, int *out_words);

/* Returns the last word of `command`'s name if the command is directly in `group`, and otherwise
 * NULL. A NULL `group` means the top level. */
const char *command_word_in(const struct cli_command *command, const struct cli_command *group);

/* True if the option has an effect on the command, and so belongs in its help. */
bool command_shows_option(const struct cli_command *command, const struct cli_option *option);

#endif
