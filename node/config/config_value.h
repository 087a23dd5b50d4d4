/* An option of the configuration and its value: judged and taken over into `struct config`, and
 * printed from there. Pure. For config.c, which has the table of options, and help.c. */
#ifndef NODE_CONFIG_CONFIG_VALUE_H_
#define NODE_CONFIG_CONFIG_VALUE_H_

#include <stddef.h>

#include "fsm/base/violation.h"
#include "node/config/config.h"

enum kind {
    KIND_PATH, /* bytes without control characters, at least one */
    KIND_NAME, /* [A-Za-z0-9._-], may be empty */
    KIND_MODE, /* three or four octal digits, as text */
    KIND_ADDRESS,
    KIND_ENDPOINT,  /* may be empty */
    KIND_ENDPOINTS, /* separated by commas, or a list */
    KIND_HOSTS,     /* host names, likewise; may be empty */
    KIND_SWITCH,
    KIND_WORD,     /* one of a few words; its index is kept */
    KIND_DURATION, /* text with a unit; milliseconds are kept */
    KIND_SIZE,     /* text with a unit; bytes are kept */
    KIND_COUNT,
};

struct spec {
    const char *name;
    enum kind kind;
    size_t offset;
    uint64_t min; /* numbers: smallest value; texts: smallest length */
    uint64_t max; /* numbers: largest value; texts: largest length */
    const char *rule;
    const char *placeholder; /* for the value in --help; NULL for a switch */
    const char *help;        /* whole sentences, without the default; a switch describes "on" */
};

/* The rows of the table in config.c; NULL after the last. */
const struct spec *config_spec(size_t idx);

/* A value before it is judged; from the command line always text. */
enum value_kind {
    VALUE_KIND_TEXT,
    VALUE_KIND_INTEGER,
    VALUE_KIND_BOOL,
    VALUE_KIND_OTHER,
};

struct value {
    enum value_kind kind;
    bool from_line; /* the command line, where numbers and switches are text as well */
    struct slice text;
    int64_t number;
    bool truth;
    const char *what; /* OTHER: in words */
};

/* Take a value over. STATUS_INVALID: nothing has changed, and *out_violation says why. */
NODISCARD enum status config_value_set(struct config *config, const struct spec *spec,
                                       const struct value *value, struct violation *out_violation);

/* The value that the option has, as a file would say it. */
void config_value_print(const struct config *config, const struct spec *spec, struct buf *out);

/* A text without its NUL. */
void config_append(struct buf *out, const char *text);

#endif
