/* See the header. */
#include "tests/disk/failures.h"

#include <errno.h>
#include <execinfo.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "tests/disk/pool.h"
#include "tests/disk/world.h"

#define BURST_MAX  6u
#define FRAMES_MAX 32

struct failure {
    char name[NAME_MAX + 1];
    int error;
};

static struct {
    bool is_suspended;
    enum call_kind kind;
    unsigned countdown; /* 0 if no failure is planned. */
    unsigned left_count;
    bool spreads; /* True if calls of any kind fail after the first, as in its clean-up. */
    bool has_spread;
    struct failure failed[3 * BURST_MAX]; /* A life has at most three plans. */
    size_t failed_count;
} failures;

void failures_plan(unsigned count_max)
{
    failures.kind = (enum call_kind)between(0, CALL_KIND_COUNT - 1);
    failures.countdown = (unsigned)between(1, chance(500) ? 6 : count_max);
    failures.left_count = chance(600) ? 1 : (unsigned)between(2, BURST_MAX);
    failures.spreads = chance(500);
    failures.has_spread = false;
}

void failures_suspend(bool is_suspended)
{
    failures.is_suspended = is_suspended;
}

static bool is_due(enum call_kind kind)
{
    if (failures.is_suspended || failures.countdown == 0 ||
        (kind != failures.kind && !failures.has_spread) || --failures.countdown > 0) {
        return false;
    }
    failures.has_spread = failures.spreads;
    failures.countdown = --failures.left_count > 0 ? (unsigned)between(1, 3) : 0;
    return true;
}

static void fail(enum call_kind kind, const char *path)
{
    CHECK(failures.failed_count < sizeof failures.failed / sizeof failures.failed[0]);
    struct failure *failure = &failures.failed[failures.failed_count++];
    (void)snprintf(failure->name, sizeof failure->name, "%.255s", base_name(path));
    bool needs_room = kind >= CALL_KIND_CREATE && kind <= CALL_KIND_CLOSE;
    failure->error = needs_room && chance(500) ? ENOSPC : EIO;
    world->events[EVENT_FAILED_CALL]++;
    /* Without its closing note, a segment that a kill leaves short looks torn. */
    if (kind == CALL_KIND_CREATE && strncmp(failure->name, "tmp-open-", 9) == 0) {
        world->may_be_torn = true;
    }
    say("    job %u: a call on %s FAILS: %s", pool_running(), failure->name,
        strerror(failure->error));
    if (world->prints_stacks) {
        void *frames[FRAMES_MAX];
        backtrace_symbols_fd(frames, backtrace(frames, FRAMES_MAX), STDOUT_FILENO);
    }
    errno = failure->error;
}

bool fails(enum call_kind kind, const char *path)
{
    bool due = is_due(kind);
    if (due) {
        fail(kind, path);
    }
    return due;
}

bool fails_at(enum call_kind kind, int fd)
{
    bool due = is_due(kind);
    if (due) {
        char path[PATH_MAX];
        path_of(fd, path);
        fail(kind, path);
    }
    return due;
}

/* A line may call a directory just that, and a file by the name that it is about to get. */
static bool names_file(const char *line, const char *name)
{
    if (strcmp(name, "raft") == 0 || strcmp(name, "node") == 0 || strcmp(name, "..") == 0 ||
        strncmp(name, "raft-disk-random", 16) == 0) {
        return strstr(line, "directory") != nullptr || strstr(line, "raft") != nullptr;
    }
    name += strncmp(name, "tmp-0", 5) == 0 ? 4 : name[0] == '.';
    char stem[NAME_MAX + 1];
    (void)snprintf(stem, sizeof stem, "%.*s", (int)strcspn(name, ". "), name);
    return strstr(line, stem) != nullptr;
}

void failures_check_stop(enum status status, const char *line)
{
    say("stops: %s", line);
    expect(failures.failed_count > 0, "the node stops: %s", line);
    expect(status == STATUS_DISK_FULL || status == STATUS_IO,
           "the stop is not that of a failed disk: %s: %s", status_name(status), line);
    bool is_named = false;
    for (size_t idx = 0; idx < failures.failed_count; idx++) {
        const struct failure *failure = &failures.failed[idx];
        bool names_error =
            strstr(line, strerror(failure->error)) != nullptr ||
            strstr(line, uv_strerror(-failure->error)) != nullptr ||
            (failure->error == ENOSPC && strstr(line, "not enough space") != nullptr);
        is_named = is_named || (names_error && names_file(line, failure->name));
    }
    expect(is_named, "the stop does not name %s and its error: %s",
           failures.failed[failures.failed_count - 1].name, line);
}
