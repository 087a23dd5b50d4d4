/* Output for a person at a terminal. */
#include "client/cli/screen.h"

#include <inttypes.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include <wchar.h>

#include "client/cli/wait_notice.h"
#include "fsm/base/units.h"

#define LINE_WIDTH  80
#define COLUMNS_MAX 12u
#define COLUMN_GAP  2u

struct cell {
    /* The cell's text, already escaped for printing. The cell owns it. */
    char *text;
    size_t width;
    enum colour colour;
};

struct table {
    const char *const *headings;
    size_t column_count;
    size_t widths[COLUMNS_MAX]; /* width of each column; 0 if it has had no text yet */
    bool is_apart[COLUMNS_MAX]; /* true if the column's cells get lines of their own */
    size_t width_max;           /* the terminal's width; 0 if the table need not fit */
    bool needs_headings;
    struct cell *cells; /* owned; the cells that have not been printed yet */
    size_t cell_count;
    size_t cell_cap;
    locale_t utf8; /* owned; the C.UTF-8 locale, or 0 if the system lacks it */
};

static void add_cell(struct table *table, enum colour colour, const void *bytes, size_t len);
static void append_cell(struct table *table, enum colour colour, char *text);
static size_t width_on_screen(const struct table *table, const char *text);
static void fit_columns(struct table *table);
static void print_row(const struct table *table, const struct cell *cells);
static void *allocated(void *memory);

bool screen_is_used(const struct cli *cli)
{
    return !cli->options.json && isatty(STDOUT_FILENO);
}

void screen_print(enum colour colour, const char *text)
{
    const char *no_color = getenv("NO_COLOR");
    const char *term = getenv("TERM");
    if (colour == COLOUR_NONE || (no_color != nullptr && no_color[0] != '\0') ||
        (term != nullptr && strcmp(term, "dumb") == 0) || !isatty(STDOUT_FILENO)) {
        fputs(text, stdout);
    } else {
        printf("\033[%dm%s\033[0m", (int)colour, text);
    }
}

void screen_wrap(FILE *out, const char *text, int indent)
{
    int column = indent;
    for (const char *word = text; *word != '\0'; word += strspn(word, " ")) {
        int len = (int)strcspn(word, " ");
        if (column > indent && column + 1 + len > LINE_WIDTH) {
            fprintf(out, "\n%*s", indent, "");
            column = indent;
        } else if (column > indent) {
            fputc(' ', out);
            column++;
        }
        print_bytes(out, word, (size_t)len);
        column += len;
        word += len;
    }
    fputc('\n', out);
}

bool screen_should_ask(const struct cli *cli)
{
    return !cli->options.yes && isatty(STDIN_FILENO) && isatty(STDOUT_FILENO);
}

bool screen_confirm(const char *question)
{
    /* With standard error redirected the person would wait for a question that is not shown. */
    FILE *out = isatty(STDERR_FILENO) ? stderr : stdout;
    print_text(out, question);
    fputs(" [y/N] ", out);
    (void)fflush(out);
    char answer[64];
    if (fgets(answer, sizeof answer, stdin) == nullptr) {
        fputc('\n', out);
    } else if (strcasecmp(answer, "y\n") == 0 || strcasecmp(answer, "yes\n") == 0) {
        wait_notice_restart();
        return true;
    }
    complain("not confirmed; nothing was changed", nullptr);
    return false;
}

void screen_progress(const char *what, uint64_t done_len, uint64_t total_len)
{
    wait_notice_cancel();
    if (isatty(STDERR_FILENO) && total_len > 0) {
        fprintf(stderr, "\r%s: %3" PRIu64 "%% of %.1f MiB", what, done_len * 100 / total_len,
                (double)total_len / (double)MIB);
    }
}

void screen_progress_end(bool was_shown)
{
    if (was_shown && isatty(STDERR_FILENO)) {
        fputc('\n', stderr);
    }
}

struct table *table_create(const char *const *headings)
{
    struct table *table = allocated(calloc(1, sizeof *table));
    table->headings = headings;
    while (headings[table->column_count] != nullptr) {
        table->column_count++;
    }
    CHECK(table->column_count > 0 && table->column_count <= COLUMNS_MAX);
    table->utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    return table;
}

struct table *table_create_fitted(const char *const *headings)
{
    struct table *table = table_create(headings);
    struct winsize window = {0};
    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &window);
    table->width_max = window.ws_col != 0 ? window.ws_col : LINE_WIDTH;
    return table;
}

void table_add(struct table *table, enum colour colour, const char *text)
{
    add_cell(table, colour, text, strlen(text));
}

void table_add_bytes(struct table *table, const void *bytes, size_t len)
{
    add_cell(table, COLOUR_NONE, bytes, len);
}

void table_add_number(struct table *table, uint64_t number)
{
    char digits[24];
    (void)snprintf(digits, sizeof digits, "%" PRIu64, number);
    table_add(table, COLOUR_NONE, digits);
}

void table_add_words(struct table *table, const char *words)
{
    append_cell(table, COLOUR_NONE, allocated(strdup(words)));
}

void table_end_row(struct table *table)
{
    while (table->cell_count % table->column_count != 0) {
        table_add(table, COLOUR_NONE, "");
    }
}

void table_flush(struct table *table)
{
    CHECK(table->cell_count % table->column_count == 0);
    if (table->needs_headings) {
        struct cell headings[COLUMNS_MAX] = {{0}};
        fit_columns(table);
        for (size_t i = 0; i < table->column_count; i++) {
            const char *text = i > 0 && table->is_apart[i] ? "" : table->headings[i];
            headings[i] = (struct cell){allocated(strdup(text)), strlen(text), COLOUR_BOLD};
        }
        print_row(table, headings);
        table->needs_headings = false;
    }
    for (size_t at = 0; at < table->cell_count; at += table->column_count) {
        print_row(table, &table->cells[at]);
    }
    table->cell_count = 0;
}

void table_destroy(struct table *table)
{
    if (table == nullptr) {
        return;
    }
    table_flush(table);
    if (table->utf8 != (locale_t)0) {
        freelocale(table->utf8);
    }
    free(table->cells);
    free(table);
}

static void add_cell(struct table *table, enum colour colour, const void *bytes, size_t len)
{
    char *text = nullptr;
    size_t text_len = 0;
    FILE *memory = allocated(open_memstream(&text, &text_len));
    print_name_bytes(memory, bytes, len);
    (void)fclose(memory);
    append_cell(table, colour, allocated(text));
}

/* Appends a cell and takes ownership of `text`. */
static void append_cell(struct table *table, enum colour colour, char *text)
{
    if (table->cell_count == table->cell_cap) {
        table->cell_cap = 2 * table->cell_cap + COLUMNS_MAX;
        table->cells = allocated(reallocarray(table->cells, table->cell_cap, sizeof *table->cells));
    }
    size_t width = width_on_screen(table, text);
    size_t column = table->cell_count % table->column_count;
    table->cells[table->cell_count++] = (struct cell){text, width, colour};
    if (width > table->widths[column]) {
        table->widths[column] = max_u64(width, strlen(table->headings[column]));
        table->needs_headings = true;
    }
}

/* Returns how many terminal columns `text` takes. Keys are UTF-8 whatever the user's locale is, and
 * a character may take zero, one or two columns. */
static size_t width_on_screen(const struct table *table, const char *text)
{
    size_t len = strlen(text);
    if (table->utf8 == (locale_t)0) {
        return len;
    }
    wchar_t *wide = allocated(calloc(len + 1, sizeof *wide));
    locale_t before = uselocale(table->utf8);
    int width = mbstowcs(wide, text, len) == (size_t)-1 ? -1 : wcswidth(wide, len);
    (void)uselocale(before);
    free(wide);
    return width > 0 ? (size_t)width : len;
}

static void fit_columns(struct table *table)
{
    for (size_t round = 0; table->width_max != 0 && round < table->column_count; round++) {
        size_t total = table->is_apart[0] ? COLUMN_GAP : 0;
        size_t widest = COLUMNS_MAX;
        for (size_t i = 0; i < table->column_count; i++) {
            if (table->widths[i] > 0 && !table->is_apart[i]) {
                total += table->widths[i] + COLUMN_GAP;
                widest =
                    widest == COLUMNS_MAX || table->widths[i] >= table->widths[widest] ? i : widest;
            }
        }
        if (total > table->width_max + COLUMN_GAP) {
            table->is_apart[widest] = true;
        }
    }
}

/* Prints one row and frees its cells' strings. Padding is printed only before text, so that no line
 * ends in spaces. */
static void print_row(const struct table *table, const struct cell *cells)
{
    size_t padding = 0;
    for (size_t i = 0; i < table->column_count; i++) {
        if (table->widths[i] == 0 || (table->is_apart[i] && i > 0)) {
            continue;
        }
        if (cells[i].width > 0) {
            printf("%*s", (int)padding, "");
            screen_print(cells[i].colour, cells[i].text);
            padding = 0;
        }
        fputs(table->is_apart[i] ? "\n" : "", stdout);
        padding += (table->is_apart[i] ? 0 : table->widths[i] - cells[i].width) + COLUMN_GAP;
    }
    putchar('\n');
    for (size_t i = 0; i < table->column_count; i++) {
        if (i > 0 && table->is_apart[i] && cells[i].width > 0) {
            printf("  %s %s\n", table->headings[i], cells[i].text);
        }
        free(cells[i].text);
    }
}

static void *allocated(void *memory)
{
    if (memory == nullptr) {
        complain("out of memory", nullptr);
        exit(EXIT_CODE_INTERNAL);
    }
    return memory;
}
