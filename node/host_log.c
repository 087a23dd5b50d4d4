/* In the writer's queue, each line is its level in one byte, its text, and a NUL. */
#include "node/host_log.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "node/log/line_writer.h"

#define LAST_LINE_COUNT 3u /* the writer's flush lasts for so many of its slowest writes */

struct host_log {
    struct tenure_node_options options;
    struct line_writer *writer; /* owns this struct */
    atomic_uint queued_count;
    atomic_bool skips_to_last;
};

static size_t on_lines(void *ctx, struct slice lines)
{
    struct host_log *log = ctx;
    const char *text = (const char *)lines.base + 1;
    bool is_among_last = atomic_fetch_sub(&log->queued_count, 1) <= LAST_LINE_COUNT;
    if (is_among_last || !atomic_load(&log->skips_to_last)) {
        log->options.on_log(log->options.ctx, (enum tenure_log_level)lines.base[0], text);
    }
    return 1 + strlen(text) + 1;
}

bool host_log_create(const struct tenure_node_options *options, struct host_log **out_log)
{
    if (options->on_log == nullptr) {
        *out_log = nullptr;
        return true;
    }
    struct host_log *log = xcalloc(1, sizeof *log);
    log->options = *options;
    log->writer = line_writer_create(on_lines, log);
    if (log->writer == nullptr) {
        free(log);
        return false;
    }
    *out_log = log;
    return true;
}

bool host_log_destroy(struct host_log *log)
{
    host_log_flush_last(log);
    return log == nullptr || line_writer_abandon(log->writer);
}

bool host_log_write(struct host_log *log, enum log_level level, struct slice line)
{
    if (log == nullptr) {
        return true;
    }
    uint8_t queued[1 + LOG_LINE_LEN_MAX];
    CHECK(line.len > 0 && line.len <= LOG_LINE_LEN_MAX);
    queued[0] = (uint8_t)level;
    memcpy(queued + 1, line.base, line.len);
    queued[line.len] = '\0'; /* in place of the newline */
    atomic_fetch_add(&log->queued_count, 1);
    bool fits = line_writer_write(log->writer, slice_from(queued, 1 + line.len));
    if (!fits) {
        atomic_fetch_sub(&log->queued_count, 1);
    }
    return fits;
}

void host_log_flush(struct host_log *log)
{
    if (log != nullptr) {
        line_writer_flush(log->writer);
    }
}

void host_log_flush_last(struct host_log *log)
{
    if (log != nullptr) {
        line_writer_flush(log->writer);
        atomic_store(&log->skips_to_last, true);
        line_writer_flush(log->writer);
    }
}
