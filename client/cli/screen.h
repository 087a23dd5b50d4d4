/* Output for a person at a terminal: colour, wrapped text, tables, questions and progress.
 * Output for pipes and --json does not come through here, and keeps its form. */
#ifndef CLIENT_CLI_SCREEN_H_
#define CLIENT_CLI_SCREEN_H_

#include "client/cli/cli.h"

enum colour {
    /* No colour. The other values are the codes of the terminal's escape sequences (SGR in
     * ECMA-48). */
    COLOUR_NONE = 0,
    COLOUR_BOLD = 1,
    COLOUR_RED = 31,
    COLOUR_GREEN = 32,
    COLOUR_YELLOW = 33,
};

/* True if standard output is a terminal and --json was not given. */
bool screen_is_used(const struct cli *cli);

/* Prints `text` to standard output without escaping, so it must be the program's own. Uses `colour`
 * at a terminal, unless NO_COLOR is set or TERM is dumb. */
void screen_print(enum colour colour, const char *text);

/* Prints a paragraph, escaped, in lines of 80 columns. The cursor must be at column `indent`. */
void screen_wrap(FILE *out, const char *text, int indent);

/* True if standard input and output are a terminal and --yes was not given. */
bool screen_should_ask(const struct cli *cli);

/* Asks the user a yes/no question. Returns true for "y" or "yes"; otherwise prints that nothing was
 * changed and returns false. */
bool screen_confirm(const char *question);

/* Shows how many bytes are done, on one line of standard error if that is a terminal. */
void screen_progress(const char *what, uint64_t done_len, uint64_t total_len);
void screen_progress_end(bool was_shown);

/* A table on standard output. Cells are added row by row, and are escaped as by print_name. A
 * column without any text is left out. Out of memory ends the program. */
struct table;

/* Creates an empty table. It borrows `headings`, a NULL-terminated array of column titles. */
struct table *table_create(const char *const *headings);

/* The same for a table with long names. While it is wider than the terminal, its widest column
 * moves to a line of its own in each row, so that no name is cut. */
struct table *table_create_fitted(const char *const *headings);

void table_add(struct table *table, enum colour colour, const char *text);
void table_add_bytes(struct table *table, const void *bytes, size_t len);
void table_add_number(struct table *table, uint64_t number);

/* Adds a cell of the program's own text, which is not escaped, nor quoted if it contains spaces. */
void table_add_words(struct table *table, const char *words);

/* Leaves the remaining cells of this row empty. */
void table_end_row(struct table *table);

/* Prints the rows added since the last call; the headings too, if the columns have changed. */
void table_flush(struct table *table);

/* Prints the remaining rows and frees the table. Does nothing if `table` is NULL. */
void table_destroy(struct table *table);

#endif
