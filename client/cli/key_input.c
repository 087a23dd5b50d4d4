/* --stdin: keys from standard input, one on each line. All are read before anything is sent. */
#include "client/cli/cli.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#define KEY_COUNT_MAX   10000u              /* the most keys in one request */
#define INPUT_LEN_MAX   (8ul * 1024 * 1024) /* enough for KEY_COUNT_MAX keys of 512 bytes */
#define BYTE_ORDER_MARK "\xef\xbb\xbf"

static const char *split_keys(struct options *options, char *text);

enum exit_code keys_read_stdin(struct cli *cli)
{
    struct options *options = &cli->options;
    if (options->arg_count > 0) {
        return usage_error(cli, "--stdin takes no keys as arguments, got", options->args[0]);
    }
    free((void *)options->args);
    options->args = (const char **)calloc(KEY_COUNT_MAX, sizeof *options->args);
    options->input = calloc(1, INPUT_LEN_MAX + 2);
    if (options->args == nullptr || options->input == nullptr) {
        complain("out of memory", nullptr);
        return EXIT_CODE_INTERNAL;
    }
    size_t len = fread(options->input, 1, INPUT_LEN_MAX + 1, stdin);
    if (ferror(stdin)) {
        return usage_error(cli, "cannot read keys from standard input", strerror(errno));
    }
    const char *why = nullptr;
    if (len > INPUT_LEN_MAX) {
        why = "standard input is longer than 8 MiB; split it, for example with xargs";
    } else if (strlen(options->input) != len) {
        why = "standard input contains a NUL byte; keys must be UTF-8, not UTF-16, one a line";
    } else {
        why = split_keys(options, options->input);
    }
    return why == nullptr ? EXIT_CODE_DONE : usage_error(cli, why, nullptr);
}

/* Splits `text` into one key for each line. Spaces are part of a key, and empty lines are skipped.
 * Returns an error message, or NULL on success. */
static const char *split_keys(struct options *options, char *text)
{
    if (strncmp(text, BYTE_ORDER_MARK, strlen(BYTE_ORDER_MARK)) == 0) {
        text += strlen(BYTE_ORDER_MARK);
    }
    while (text != nullptr) {
        char *line = strsep(&text, "\n");
        size_t len = strlen(line);
        if (len > 0 && line[len - 1] == '\r') {
            line[--len] = '\0';
        }
        if (len == 0) {
            continue;
        }
        if (options->arg_count == KEY_COUNT_MAX) {
            return "standard input has more than 10000 keys; split it, for example with xargs";
        }
        options->args[options->arg_count++] = line;
    }
    return options->arg_count == 0 ? "standard input has no keys" : nullptr;
}
