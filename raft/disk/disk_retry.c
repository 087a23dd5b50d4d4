/* Keeps one failure message for each task, which is empty while the task succeeds. */
#include "raft/disk/disk_retry.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "raft/fsck/disk_error.h"

struct disk_retries {
    const struct disk_options *options;
    struct disk_detail failures[DISK_TASK_COUNT];
};

static const char *const task_names[DISK_TASK_COUNT] = {
    [DISK_TASK_SNAPSHOT] = "storing a snapshot",
    [DISK_TASK_SEGMENT] = "creating a log segment",
    [DISK_TASK_PRUNE] = "removing old files",
    [DISK_TASK_RESERVE] = "managing the reserve file",
    [DISK_TASK_SPACE] = "measuring the free space",
    [DISK_TASK_SCAN] = "checking the files",
};

static void log_line(const struct disk_retries *retries, const struct disk_detail *line);

struct disk_retries *disk_retries_create(const struct disk_options *options)
{
    struct disk_retries *retries = xcalloc(1, sizeof *retries);
    retries->options = options;
    return retries;
}

void disk_retries_destroy(struct disk_retries *retries)
{
    free(retries);
}

void disk_retries_fail(struct disk_retries *retries, enum disk_task task, const char *why)
{
    struct disk_detail line;
    disk_say(&line, "%s fails and is retried: %.400s", task_names[task], why);
    if (strcmp(line.text, retries->failures[task].text) != 0) {
        retries->failures[task] = line;
        log_line(retries, &line);
    }
}

void disk_retries_succeed(struct disk_retries *retries, enum disk_task task)
{
    if (disk_retries_text(retries, task) != nullptr) {
        struct disk_detail line;
        disk_say(&line, "%s works again", task_names[task]);
        retries->failures[task].text[0] = '\0';
        log_line(retries, &line);
    }
}

const char *disk_retries_text(const struct disk_retries *retries, enum disk_task task)
{
    const char *text = retries->failures[task].text;
    return text[0] != '\0' ? text : nullptr;
}

static void log_line(const struct disk_retries *retries, const struct disk_detail *line)
{
    if (retries->options->on_report != nullptr) {
        retries->options->on_report(retries->options->ctx, line->text);
    }
}
