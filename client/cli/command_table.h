/* The commands and options of `tenure`, with their descriptions. The parser, the help, the manual
 * page and the shell completion all read these rows, so they cannot disagree. */
#ifndef CLIENT_CLI_COMMAND_TABLE_H_
#define CLIENT_CLI_COMMAND_TABLE_H_

#include "client/cli/cli.h"

struct cli_command {
    const char *name;      /* "take", "cluster init"; NULL ends the table */
    const char *section;   /* heading of this and the following rows in lists; NULL: as before */
    const char *arguments; /* for the usage line; NULL: none */
    unsigned groups;       /* enum option_group */
    enum exit_code (*run)(struct cli *cli); /* NULL: a group, such as "cluster" */
    const char *summary;                    /* one line, for lists */
    const char *description;                /* one paragraph; may be NULL */
    const char *example;                    /* one command on each line */
    const char *exit_codes;                 /* NULL: the usual ones, without 1 */
};

enum option_kind {
    OPTION_KIND_FLAG,
    OPTION_KIND_TEXT,
    OPTION_KIND_NUMBER,
    OPTION_KIND_DURATION,
};

/* An option has one row for each meaning that it has. */
struct cli_option {
    const char *name;  /* NULL ends the table */
    const char *value; /* for the help: FILE, DIR, a choice such as own|del, or any word */
    enum option_kind kind;
    unsigned groups;  /* 0: all commands */
    size_t offset;    /* of the value in struct options */
    size_t flag;      /* of the bool that says it was given; numbers and durations only */
    const char *rule; /* what a number or duration must be */
    const char *help;
    const char *letter; /* the short form, such as "-h"; may be NULL */
};

extern const struct cli_command command_table[];
extern const struct cli_option option_table[];
extern const char command_exit_codes_usual[];

/* The row that the first words of argv name, and how many words that takes. A group is found where
 * none of its commands follows. NULL: there is none. */
const struct cli_command *command_find(int argc, char **argv, int *out_words);

/* The last word of `command` if it is directly in `group` (NULL: the top level); else NULL. */
const char *command_word_in(const struct cli_command *command, const struct cli_command *group);

/* True if the option has an effect on the command, and so belongs in its help. */
bool command_shows_option(const struct cli_command *command, const struct cli_option *option);

#endif
