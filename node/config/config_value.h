/* Describes an option, and validates, stores and prints its value in `struct config`. Pure. Used by
 * config.c, which has the table of options, and by help.c. */
#ifndef NODE_CONFIG_CONFIG_VALUE_H_
#define NODE_CONFIG_CONFIG_VALUE_H_

#include <stddef.h>

#include "fsm/base/violation.h"
#include "node/config/config.h"

enum kind {
    KIND_PATH, /* a string without control characters */
    KIND_NAME, /* a string of [A-Za-z0-9._-]; may be empty */
    KIND_MODE, /* file permissions: a string of three or four octal digits */
    KIND_ADDRESS,
    KIND_ENDPOINT,  /* HOST:PORT, or an empty string */
    KIND_ENDPOINTS, /* HOST:PORTs, comma-separated or as a list; or a join token */
    KIND_HOSTS,     /* host names, comma-separated or as a list; may be empty */
    KIND_SWITCH,
    KIND_WORD,     /* one of a fixed list of words; stored as its index */
    KIND_DURATION, /* a string with a unit; stored in milliseconds */
    KIND_SIZE,     /* a string as in config_size.h, or an integer; stored in bytes */
    KIND_COUNT,
};

struct spec {
    const char *name;
    enum kind kind;
    size_t offset;
    uint64_t min; /* the smallest value of a number, or the minimum length of a string */
    uint64_t max; /* the largest value of a number, or the maximum length of a string */
    const char *rule;
    const char *placeholder; /* stands for the value in --help, e.g. FILE; NULL for a switch */

    /* The description for --help, without the default; for a switch it describes the effect of
     * turning it on. */
    const char *help;
};

/* Returns row `idx` of the table of options in config.c, or NULL if `idx` is past the end. */
const struct spec *config_spec(size_t idx);

/* The type of an option's value as it was written, before validation. Values on the command line
 * are strings. */
enum value_kind {
    VALUE_KIND_TEXT,
    VALUE_KIND_INTEGER,
    VALUE_KIND_BOOL,
    VALUE_KIND_OTHER,
};

struct value {
    enum value_kind kind;
    bool from_line; /* from the command line, where numbers and switches are strings too */
    struct slice text;
    int64_t number;
    bool truth;
    const char *what; /* for VALUE_KIND_OTHER: a description for errors, e.g. "a group" */
};

/* Validates `value` and stores it in the field of `config` that `spec` describes. On
 * STATUS_INVALID, `config` is unchanged and *out_violation says why. */
[[nodiscard]] enum status config_value_set(struct config *config, const struct spec *spec,
                                           const struct value *value,
                                           struct violation *out_violation);

/* Appends the option's current value to `out`, in the syntax of the configuration file. */
void config_value_print(const struct config *config, const struct spec *spec, struct buf *out);

/* Appends a C string to `out`, without its NUL. */
void config_append(struct buf *out, const char *text);

#endif
