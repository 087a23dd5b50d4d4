/* The log of a node: one line of key=value pairs per event, on stderr or to a callback.
 *
 *   time=2024-05-01T12:00:00.123Z boot_ms=4711 level=warn event=link_down peer=17 why="no bytes"
 *
 * Or the same as one JSON object a line, with ids as strings.
 *
 * A line has the wall clock for people, and CLOCK_BOOTTIME for measuring intervals. Bytes other
 * than printable ASCII are escaped as \xNN, so that a value cannot mislead a terminal or a parser.
 * Each event is limited to LOG_BURST lines in LOG_PERIOD_NS; the next line of that event reports
 * how many were left out (suppressed=N). A slow reader never delays the node: a line that would
 * block is dropped and counted. A file is written by another thread (line_writer.h).
 *
 * Pure code does not log, but returns a status. Use `error` if an operator must act, `warn` if the
 * service is degraded, and `info` for changes of membership and roles. Each event of the first two
 * needs a row in tests/tidy/log_events.py, which says how `tenure doctor` tells of it. */
#ifndef NODE_LOG_LOG_H_
#define NODE_LOG_LOG_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

#define LOG_VALUE_LEN_MAX 320u /* bytes of a value before escaping; longer ones are cut */
/* Longest line in bytes. It is below PIPE_BUF, so that lines of several writers never mix. */
#define LOG_LINE_LEN_MAX 3072u
#define LOG_BURST        20u
#define LOG_PERIOD_NS    10000000000ull

enum log_level {
    LOG_LEVEL_ERROR = 0,
    LOG_LEVEL_WARN = 1,
    LOG_LEVEL_INFO = 2,
    LOG_LEVEL_DEBUG = 3,
};

/* Returns "error", "warn", "info" or "debug"; never NULL. */
const char *log_level_name(enum log_level level);

enum log_format {
    LOG_FORMAT_TEXT = 0,
    LOG_FORMAT_JSON = 1,
};

enum log_field_kind {
    LOG_FIELD_KIND_TEXT,
    LOG_FIELD_KIND_U64,
    LOG_FIELD_KIND_I64,
    LOG_FIELD_KIND_ID, /* an id, printed as 16 hexadecimal digits */
};

/* A named value. The name is a static word of [a-z0-9_]; the text is borrowed during the call. */
struct log_field {
    const char *name;
    enum log_field_kind kind;
    uint64_t number;
    int64_t signed_number;
    struct slice text;
};

static inline struct log_field log_text(const char *name, const char *text)
{
    return (struct log_field){
        .name = name, .kind = LOG_FIELD_KIND_TEXT, .text = slice_text(text != nullptr ? text : "")};
}

static inline struct log_field log_bytes(const char *name, struct slice bytes)
{
    return (struct log_field){.name = name, .kind = LOG_FIELD_KIND_TEXT, .text = bytes};
}

static inline struct log_field log_u64(const char *name, uint64_t number)
{
    return (struct log_field){.name = name, .kind = LOG_FIELD_KIND_U64, .number = number};
}

static inline struct log_field log_id(const char *name, uint64_t id)
{
    return (struct log_field){.name = name, .kind = LOG_FIELD_KIND_ID, .number = id};
}

static inline struct log_field log_i64(const char *name, int64_t number)
{
    return (struct log_field){.name = name, .kind = LOG_FIELD_KIND_I64, .signed_number = number};
}

/* The contents of one log line, as input to log_format and log_format_json. */
struct log_line {
    uint64_t wall_ms; /* Unix milliseconds */
    uint64_t boot_ms; /* milliseconds of CLOCK_BOOTTIME */
    enum log_level level;
    const char *event;
    const struct log_field *fields;
    unsigned field_count;
    uint64_t suppressed; /* earlier lines of this event that the rate limit suppressed */
};

/* Appends the line in key=value form with its newline, at most LOG_LINE_LEN_MAX bytes. Does no
 * I/O. */
void log_format(const struct log_line *line, struct buf *out);

/* Like log_format, as a JSON object. If some fields do not fit, it ends with "truncated":true. */
void log_format_json(const struct log_line *line, struct buf *out);

struct log;

struct log_config {
    enum log_level level; /* the least severe level that is logged */
    enum log_format format;

    /* Receives each line, with its newline, and returns false if it drops the line. If NULL, lines
     * go to stderr. */
    bool (*sink)(void *ctx, enum log_level level, struct slice line);
    void *ctx;

    /* Sees each warning and error, without its times, even if the level or the rate limit keeps it
     * out of the log. May be NULL. */
    void (*on_trouble)(void *trouble_ctx, const struct log_line *line);
    void *trouble_ctx;
};

struct log *log_create(const struct log_config *config);

/* Logs the counts of suppressed lines that were not reported yet, and frees the log. */
void log_destroy(struct log *log);

/* Waits briefly for lines that have not reached their file. Call it before _exit(). */
void log_flush(struct log *log);

void log_write(struct log *log, enum log_level level, const char *event,
               const struct log_field *fields, unsigned count);

/* Logs at the level `info`, for a caller that limits its own rate. */
void log_write_unlimited(struct log *log, const char *event, const struct log_field *fields,
                         unsigned count);

/* Logs an event with one or more fields; use log_event if there are none. For example:
 * LOG_EVENT(log, LOG_LEVEL_WARN, "link_down", log_u64("peer", id), log_text("why", why)); */
#define LOG_EVENT(log, level, event, ...)                                                          \
    log_write(                                                                                     \
        (log), (level), (event), (const struct log_field[]){__VA_ARGS__},                          \
        (unsigned)(sizeof((const struct log_field[]){__VA_ARGS__}) / sizeof(struct log_field)))

static inline void log_event(struct log *log, enum log_level level, const char *event)
{
    log_write(log, level, event, nullptr, 0);
}

struct log_stats {
    uint64_t lines;
    uint64_t suppressed; /* lines left out by the rate limit */
    uint64_t dropped;    /* lines lost because their reader was slow or the write failed */
};
void log_stats(const struct log *log, struct log_stats *out_stats);

#endif
