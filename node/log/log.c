/* Each line is formatted into one buffer. The rate limit keeps its counters in a small table
 * indexed by the hash of the event. Two events that share a slot share its limit, so fewer lines
 * may be written, but suppressed ones are still counted. */
#include "node/log/log.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/digits.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"
#include "node/log/line_writer.h"
#include "node/os/json_text.h"

#define LOG_SLOTS    128u
#define LOG_LINE_END " ...\n"
#define LOG_JSON_END ",\"truncated\":true}\n"

struct slot {
    const char *event;   /* static name of the last event counted in this rate-limit slot */
    uint64_t period_ns;  /* when the current period of the rate limit began */
    uint64_t lines;      /* lines written in the current period of the rate limit */
    uint64_t suppressed; /* lines dropped by the rate limit since the last one written */
};

struct log {
    struct log_config config;
    struct slot slots[LOG_SLOTS];
    struct buf line;
    struct log_stats stats;
    struct line_writer *file; /* NULL unless the lines go to stderr, and that is a regular file */
};

static void format_time(uint64_t wall_ms, struct buf *out);
static void format_field(const struct log_field *field, struct buf *out);
static void format_json_field(const struct log_field *field, struct buf *out);
static void format_value(const struct log_field *field, struct buf *out);
static void format_text(struct slice text, struct buf *out);
static void append_text(struct buf *out, const char *text);
static bool is_bare(struct slice text);
static void put(struct log *log, enum log_level level, const char *event,
                const struct log_field *fields, unsigned count);
static void emit(struct log *log, struct log_line *line);
static void write_to_stderr(struct log *log, struct slice line);
static size_t on_file_lines(void *ctx, struct slice lines);
static uint64_t clock_ns(clockid_t clock);

const char *log_level_name(enum log_level level)
{
    switch (level) {
    case LOG_LEVEL_ERROR:
        return "error";
    case LOG_LEVEL_WARN:
        return "warn";
    case LOG_LEVEL_INFO:
        return "info";
    case LOG_LEVEL_DEBUG:
        return "debug";
    }
    return "unknown";
}

void log_format(const struct log_line *line, struct buf *out)
{
    struct buf text;
    buf_init(&text, LOG_LINE_LEN_MAX - (sizeof LOG_LINE_END - 1));
    char head[96];
    append_text(&text, "time=");
    format_time(line->wall_ms, &text);
    (void)snprintf(head, sizeof head, " boot_ms=%" PRIu64 " level=%s event=", line->boot_ms,
                   log_level_name(line->level));
    append_text(&text, head);
    format_text(slice_text(line->event), &text);
    if (line->suppressed > 0) {
        (void)snprintf(head, sizeof head, " suppressed=%" PRIu64, line->suppressed);
        append_text(&text, head);
    }
    for (unsigned i = 0; i < line->field_count && !buf_overflown(&text); i++) {
        /* Omit the whole field if it does not fit: a partial escape would be misread. */
        size_t len = text.len;
        format_field(&line->fields[i], &text);
        if (buf_overflown(&text)) {
            text.len = len;
        }
    }
    buf_append(out, text.base, text.len);
    append_text(out, buf_overflown(&text) ? LOG_LINE_END : "\n");
    buf_deinit(&text);
}

void log_format_json(const struct log_line *line, struct buf *out)
{
    struct buf text;
    buf_init(&text, LOG_LINE_LEN_MAX - (sizeof LOG_JSON_END - 1));
    append_text(&text, "{\"time\":\"");
    format_time(line->wall_ms, &text);
    append_text(&text, "\"");
    const struct log_field head[] = {
        log_u64("boot_ms", line->boot_ms),
        log_text("level", log_level_name(line->level)),
        log_text("event", line->event),
        log_u64("suppressed", line->suppressed),
    };
    unsigned head_count = line->suppressed > 0 ? 4 : 3;
    for (unsigned i = 0; i < head_count + line->field_count && !buf_overflown(&text); i++) {
        size_t len = text.len;
        format_json_field(i < head_count ? &head[i] : &line->fields[i - head_count], &text);
        if (buf_overflown(&text)) {
            text.len = len;
        }
    }
    buf_append(out, text.base, text.len);
    append_text(out, buf_overflown(&text) ? LOG_JSON_END : "}\n");
    buf_deinit(&text);
}

struct log *log_create(const struct log_config *config)
{
    struct log *log = xcalloc(1, sizeof *log);
    log->config = *config;
    buf_init(&log->line, LOG_LINE_LEN_MAX);
    struct stat about;
    if (config->sink == nullptr && fstat(STDERR_FILENO, &about) == 0 && S_ISREG(about.st_mode)) {
        log->file = line_writer_create(on_file_lines, nullptr);
    }
    return log;
}

void log_destroy(struct log *log)
{
    for (unsigned i = 0; i < LOG_SLOTS; i++) {
        if (log->slots[i].suppressed > 0) {
            struct log_line line = {.level = LOG_LEVEL_WARN,
                                    .event = log->slots[i].event,
                                    .suppressed = log->slots[i].suppressed};
            emit(log, &line);
        }
    }
    line_writer_destroy(log->file);
    buf_deinit(&log->line);
    free(log);
}

void log_flush(struct log *log)
{
    line_writer_flush(log->file);
}

void log_write(struct log *log, enum log_level level, const char *event,
               const struct log_field *fields, unsigned count)
{
    if (level <= LOG_LEVEL_WARN && log->config.on_trouble != nullptr) {
        log->config.on_trouble(log->config.trouble_ctx,
                               &(struct log_line){.level = level, event, fields, count});
    }
    if (level <= log->config.level) {
        put(log, level, event, fields, count);
    }
}

void log_write_unlimited(struct log *log, const char *event, const struct log_field *fields,
                         unsigned count)
{
    if (LOG_LEVEL_INFO <= log->config.level) {
        emit(log, &(struct log_line){.level = LOG_LEVEL_INFO, event, fields, count});
    }
}

void log_stats(const struct log *log, struct log_stats *out_stats)
{
    *out_stats = log->stats;
}

static void put(struct log *log, enum log_level level, const char *event,
                const struct log_field *fields, unsigned count)
{
    struct slot *slot = &log->slots[hash64(0, event, strlen(event)) % LOG_SLOTS];
    uint64_t now_ns = clock_ns(CLOCK_BOOTTIME);
    if (slot->event == nullptr || now_ns - slot->period_ns >= LOG_PERIOD_NS) {
        slot->period_ns = now_ns;
        slot->lines = 0;
    }
    slot->event = event;
    if (slot->lines >= LOG_BURST) {
        slot->suppressed++;
        log->stats.suppressed++;
        return;
    }
    slot->lines++;
    struct log_line line = {.level = level,
                            .event = event,
                            .fields = fields,
                            .field_count = count,
                            .suppressed = slot->suppressed};
    slot->suppressed = 0;
    emit(log, &line);
}

static void emit(struct log *log, struct log_line *line)
{
    line->boot_ms = ns_to_ms_floor(clock_ns(CLOCK_BOOTTIME));
    line->wall_ms = ns_to_ms_floor(clock_ns(CLOCK_REALTIME));
    buf_clear(&log->line);
    if (log->config.format == LOG_FORMAT_JSON) {
        log_format_json(line, &log->line);
    } else {
        log_format(line, &log->line);
    }
    log->stats.lines++;
    if (log->config.sink != nullptr) {
        bool taken = log->config.sink(log->config.ctx, line->level, buf_slice(&log->line));
        log->stats.dropped += taken ? 0 : 1;
    } else if (log->file != nullptr) {
        log->stats.dropped += line_writer_write(log->file, buf_slice(&log->line)) ? 0 : 1;
    } else {
        write_to_stderr(log, buf_slice(&log->line));
    }
}

/* Writes a line to stderr, or drops it if that would block. A writable pipe accepts PIPE_BUF bytes
 * without blocking, and a line is shorter. */
static void write_to_stderr(struct log *log, struct slice line)
{
    struct pollfd writable = {.fd = STDERR_FILENO, .events = POLLOUT};
    ssize_t len = -1;
    if (poll(&writable, 1, 0) == 1 && (writable.revents & POLLOUT) != 0) {
        len = write(STDERR_FILENO, line.base, line.len);
    }
    if (len < 0 || (size_t)len != line.len) {
        log->stats.dropped++;
    }
}

static size_t on_file_lines(void *, struct slice lines)
{
    ssize_t len = write(STDERR_FILENO, lines.base, lines.len);
    return len < 0 ? 0 : (size_t)len;
}

static uint64_t clock_ns(clockid_t clock)
{
    struct timespec now;
    CHECK(clock_gettime(clock, &now) == 0);
    return (uint64_t)now.tv_sec * MS_PER_S * NS_PER_MS + (uint64_t)now.tv_nsec;
}

static void format_time(uint64_t wall_ms, struct buf *out)
{
    time_t seconds = (time_t)(wall_ms / MS_PER_S);
    struct tm utc;
    char text[64];
    if (gmtime_r(&seconds, &utc) == nullptr) {
        append_text(out, "unknown");
        return;
    }
    (void)snprintf(text, sizeof text, "%04d-%02d-%02dT%02d:%02d:%02d.%03uZ", utc.tm_year + 1900,
                   utc.tm_mon + 1, utc.tm_mday, utc.tm_hour, utc.tm_min, utc.tm_sec,
                   (unsigned)(wall_ms % MS_PER_S));
    append_text(out, text);
}

static void format_field(const struct log_field *field, struct buf *out)
{
    append_text(out, " ");
    append_text(out, field->name);
    append_text(out, "=");
    format_value(field, out);
}

static void format_json_field(const struct log_field *field, struct buf *out)
{
    append_text(out, ",\"");
    append_text(out, field->name);
    append_text(out, "\":");
    if (field->kind != LOG_FIELD_KIND_TEXT) {
        const char *quote = field->kind == LOG_FIELD_KIND_ID ? "\"" : "";
        append_text(out, quote);
        format_value(field, out);
        append_text(out, quote);
    } else if (field->text.len <= LOG_VALUE_LEN_MAX) {
        json_append_text(out, field->text);
    } else {
        uint8_t cut[LOG_VALUE_LEN_MAX + 3];
        memset(cut, '.', sizeof cut);
        memcpy(cut, field->text.base, LOG_VALUE_LEN_MAX);
        json_append_text(out, slice_from(cut, sizeof cut));
    }
}

static void format_value(const struct log_field *field, struct buf *out)
{
    char number[24];
    switch (field->kind) {
    case LOG_FIELD_KIND_TEXT:
        format_text(field->text, out);
        return;
    case LOG_FIELD_KIND_U64:
        (void)snprintf(number, sizeof number, "%" PRIu64, field->number);
        break;
    case LOG_FIELD_KIND_I64:
        (void)snprintf(number, sizeof number, "%" PRId64, field->signed_number);
        break;
    case LOG_FIELD_KIND_ID:
        (void)snprintf(number, sizeof number, "%016" PRIx64, field->number);
        break;
    }
    append_text(out, number);
}

/* Appends a string value: as it is if no character could be misread, otherwise quoted and
 * escaped. */
static void format_text(struct slice text, struct buf *out)
{
    if (is_bare(text)) {
        buf_append(out, text.base, text.len);
        return;
    }
    size_t len = text.len > LOG_VALUE_LEN_MAX ? LOG_VALUE_LEN_MAX : text.len;
    buf_append_u8(out, '"');
    for (size_t i = 0; i < len; i++) {
        uint8_t byte = text.base[i];
        if (byte == '"' || byte == '\\') {
            buf_append_u8(out, '\\');
            buf_append_u8(out, byte);
        } else if (byte >= 0x20 && byte < 0x7f) {
            buf_append_u8(out, byte);
        } else {
            char escape[5] = "\\x";
            hex_encode(&byte, 1, escape + 2);
            append_text(out, escape);
        }
    }
    if (len < text.len) {
        append_text(out, "...");
    }
    buf_append_u8(out, '"');
}

static bool is_bare(struct slice text)
{
    if (text.len == 0 || text.len > LOG_VALUE_LEN_MAX) {
        return false;
    }
    for (size_t i = 0; i < text.len; i++) {
        uint8_t byte = text.base[i];
        if (byte <= 0x20 || byte >= 0x7f || byte == '"' || byte == '\\' || byte == '=') {
            return false;
        }
    }
    return true;
}

static void append_text(struct buf *out, const char *text)
{
    buf_append(out, text, strlen(text));
}
