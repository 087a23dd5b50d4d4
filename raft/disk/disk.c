/* Runs raft_uv on the data directory, with background jobs for the watermark, the reserve and old
 * files.
 *
 * The jobs run one at a time in libuv's thread pool, and disk_tick() decides which is next.
 * disk_files.c has the parts that need no loop: the lock, the identity and the watermark file.
 *
 * Libraft calls its tracer both on the loop and in the pool. A failure that the tracer reveals is
 * stored under a mutex and reported to the owner from the loop, outside libraft. Libraft itself
 * ignores such failures: after failing to close a segment it still stores the next snapshot, and a
 * directory with both does not start again. So a pool thread on which a step failed is blocked, and
 * the next step never runs.
 *
 * While libraft closes, disk_tick() is not called; a timer watches the tracer for activity
 * instead. */
#include "raft/disk/disk_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "raft/disk/disk_trace.h"
#include "raft/wire/message_codec.h"
#include "raft/wrap/last_error.h"

/* With less free space than this the disk counts as nearly full. It is room for two prepared
 * segments and a margin. */
#define SPACE_LOW_LEN (3ull * SEGMENT_LEN)
/* Libraft allocates log segment files ahead of use. With less room than this in them, in KiB, the
 * log is running low on space. Entries are refused below 4 MiB. */
#define CAPACITY_LOW_KIB (8u * 1024u)
/* The interval between two checks of the free space. */
#define SPACE_PERIOD_NS 1000000000ull
/* The watermark file (the index up to which the log is on disk and committed) is rewritten once it
 * has been out of date for this long. That is half the lag that disk_note_durable() allows. */
#define WATERMARK_PERIOD_NS 500000000ull
#define WATERMARK_ENTRIES   256u

#define FAILED_RETRY_MS 86400000u

/* While libraft closes, its progress is checked every CLOSE_LOOK_MS. The disk counts as hung after
 * CLOSE_WRITE_MS_MAX without progress during a log write, or CLOSE_SILENT_MS_MAX otherwise. */
#define CLOSE_LOOK_MS       500u
#define CLOSE_WRITE_MS_MAX  2000u
#define CLOSE_SILENT_MS_MAX 4000u

static_assert(DISK_WRITE_LEN_MAX >= MESSAGE_ENTRIES_MAX * (ENTRY_LEN_MAX + 32u) + 2u * 4096u,
              "what may be under way to a follower fits the write that a tail may be");

static void disk_continue_close(struct disk *disk);

/* --- events from libraft's tracer ------------------------------------------------------------- */

static void on_failure_async(uv_async_t *async)
{
    struct disk *disk = async->data;
    uv_mutex_lock(&disk->failure_mutex);
    bool notify = disk->failure_met && !disk->failure_reported && !disk->closing;
    disk->failure_reported = disk->failure_reported || notify;
    uv_mutex_unlock(&disk->failure_mutex);
    if (notify) {
        disk->options.on_failure(disk->options.ctx, STATUS_IO, disk->failure_text);
    }
}

static void note_retry(struct disk *disk, enum disk_task task, enum last_error_kind kind)
{
    struct disk_detail why;
    last_error_get(kind, why.text, sizeof why.text);
    disk_retries_fail(disk->retries, task, why.text);
}

static void meet_failure(struct disk *disk, const char *what, enum last_error_kind kind)
{
    struct disk_detail why;
    last_error_get(kind, why.text, sizeof why.text);
    disk_fail(disk, what, why.text);
}

/* Handles a libraft trace message that reveals disk work or a disk failure; `place` says which.
 * `text` names the file and the error, and is used only in messages: if two nodes of one process
 * fail at once, it may be the other node's. */
static void take_trace(struct disk *disk, const struct trace_place *place, const char *text)
{
    switch (place->kind) {
    case TRACE_KIND_WRITE_FAILURE:
        /* Libraft is about to start its faulty retry timer (L6). Delay it, since the node will
         * stop. */
        raft_uv_set_disk_retry(&disk->io, FAILED_RETRY_MS);
        meet_failure(disk, place->what, LAST_ERROR_KIND_LOG);
        return;
    case TRACE_KIND_FAILURE:
        disk_fail(disk, place->what, text);
        return;
    case TRACE_KIND_SNAPSHOT_STAYS:
        atomic_store(&disk->put_retained_old, true);
        last_error_set(LAST_ERROR_KIND_SNAPSHOT, text); /* it ends an installation */
        return;
    case TRACE_KIND_SEGMENT_CLOSING:
        disk_watch_segment_closing(disk->watch);
        return;
    case TRACE_KIND_SEGMENT_CLOSED:
        disk_watch_segment_closed(disk->watch);
        atomic_store(&disk->segment_closed, true);
        return;
    case TRACE_KIND_SEGMENT_CUT:
        disk_cut_begin(disk);
        return;
    case TRACE_KIND_CUT_BEGUN:
        disk->cutting = true;
        return;
    case TRACE_KIND_CUT_ENDED:
        disk_cut_end(disk);
        return;
    case TRACE_KIND_SNAPSHOT_FAILURE:
        meet_failure(disk, place->what, LAST_ERROR_KIND_SNAPSHOT);
        return;
    case TRACE_KIND_SNAPSHOT_RETRY:
        note_retry(disk, DISK_TASK_SNAPSHOT, LAST_ERROR_KIND_SNAPSHOT);
        return;
    case TRACE_KIND_SEGMENT_RETRY:
        note_retry(disk, DISK_TASK_SEGMENT, LAST_ERROR_KIND_SEGMENT);
        return;
    case TRACE_KIND_SEGMENT_MADE:
        disk_retries_succeed(disk->retries, DISK_TASK_SEGMENT);
        return;
    }
}

/* libraft's tracer callback. Write events arrive on the loop thread; diagnostics may arrive on any
 * thread. */
static void on_trace(struct raft_tracer *tracer, int type, const void *info)
{
    struct disk *disk = tracer->impl;
    atomic_fetch_add(&disk->signs, 1);
    if (type == RAFT_UV_TRACER_WRITE_SUBMIT) {
        if (disk->log_in_flight++ == 0) {
            disk->log_ticket = ++disk->ticket;
            disk->log_submitted_ns = uv_hrtime();
        }
    } else if (type == RAFT_UV_TRACER_WRITE_COMPLETE) {
        CHECK(disk->log_in_flight > 0);
        disk->log_in_flight--;
        disk->log_last_ns = uv_hrtime() - disk->log_submitted_ns;
        disk->log_max_ns = max_u64(disk->log_max_ns, disk->log_last_ns);
        histogram_add(&disk->log_writes, disk->log_last_ns);
        disk_pace_note_write(disk->pace, disk->log_last_ns);
        disk->log_submitted_ns = uv_hrtime();
        disk->log_ticket = disk->log_in_flight > 0 ? ++disk->ticket : 0;
    } else if (type == RAFT_TRACER_DIAGNOSTIC) {
        const struct raft_tracer_info *diagnostic = info;
        const struct trace_place *place = trace_place_find(diagnostic);
        if (place != nullptr) {
            take_trace(disk, place, diagnostic->diagnostic.message);
        }
    }
}

/* --- jobs in the pool ------------------------------------------------------------------------- */

static int job_space(struct disk *disk)
{
    struct statvfs info;
    if (fstatvfs(disk->dir_fd, &info) != 0) {
        return -1;
    }
    disk->job_free_len = (uint64_t)info.f_bavail * (uint64_t)info.f_frsize;
    return 0;
}

/* Allocates the reserve file under a temporary name and then renames it, so that a partial reserve
 * never counts. Returns 0, or -1 with errno. */
static int job_reserve_make(struct disk *disk)
{
    int fd = openat(disk->dir_fd, "reserve.new", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return -1;
    }
    int code = posix_fallocate(fd, 0, (off_t)disk->options.reserve_len);
    if (code == 0 && fsync(fd) != 0) {
        code = errno;
    }
    (void)close(fd);
    if (code == 0 && renameat(disk->dir_fd, "reserve.new", disk->dir_fd, "reserve") != 0) {
        code = errno;
    }
    if (code != 0) {
        (void)unlinkat(disk->dir_fd, "reserve.new", 0);
        errno = code;
        return -1;
    }
    return 0;
}

static int job_reserve_free(struct disk *disk)
{
    return unlinkat(disk->dir_fd, "reserve", 0) != 0 && errno != ENOENT ? -1 : 0;
}

static void on_work(uv_work_t *work)
{
    struct disk *disk = work->data;
    int code = 0;
    switch (disk->job) {
    case JOB_NONE:
        break;
    case JOB_WATERMARK:
        (void)!disk_watermark_write(disk, &disk->job_failure);
        break;
    case JOB_MARK:
        (void)!disk_mark_store(disk, disk->job_mark, disk->job_sets_mark, &disk->job_failure);
        break;
    case JOB_SPACE:
        code = job_space(disk);
        break;
    case JOB_RESERVE_MAKE:
        code = job_reserve_make(disk);
        break;
    case JOB_RESERVE_FREE:
        code = job_reserve_free(disk);
        break;
    case JOB_REMOVE_OLD:
        code = disk_old_remove(disk);
        break;
    }
    disk->job_error = code == 0 ? 0 : errno;
}

static void disk_report(struct disk *disk, const char *line)
{
    if (disk->options.on_report != nullptr) {
        disk->options.on_report(disk->options.ctx, line);
    }
}

static bool watermark_behind(const struct disk *disk)
{
    return disk->noted > disk->watermark.index || atomic_load(&disk->segment_closed);
}

static bool is_mark_due(const struct disk *disk)
{
    return (disk->marks_to_set | disk->marks_to_clear) != 0;
}

static void job_done_watermark(struct disk *disk)
{
    if (disk->job_failure.text[0] != '\0') {
        disk_fail(disk, "writing the watermark failed", disk->job_failure.text);
        return;
    }
    disk->watermark_sequence++;
    disk->watermark = disk->job_watermark;
    if (!watermark_behind(disk)) {
        disk->behind_since_ns = 0;
    }
}

static void job_done_task(struct disk *disk, enum disk_task task)
{
    if (disk->job_error != 0) {
        disk_retries_fail(disk->retries, task, strerror(disk->job_error));
    } else {
        disk_retries_succeed(disk->retries, task);
    }
}

static void on_work_done(uv_work_t *work, int)
{
    struct disk *disk = work->data;
    enum job_kind job = disk->job;
    disk->job = JOB_NONE;
    disk->probe_ticket = 0;
    switch (job) {
    case JOB_NONE:
        break;
    case JOB_WATERMARK:
        job_done_watermark(disk);
        break;
    case JOB_MARK:
        if (disk->job_failure.text[0] != '\0') {
            disk_fail(disk, "marking the log failed", disk->job_failure.text);
        }
        break;
    case JOB_SPACE:
        job_done_task(disk, DISK_TASK_SPACE);
        disk->space_known = disk->job_error == 0;
        disk->free_len = disk->job_free_len;
        break;
    case JOB_RESERVE_MAKE:
        job_done_task(disk, DISK_TASK_RESERVE);
        disk->reserve_present = disk->job_error == 0;
        if (disk->reserve_present && disk->reserve_given) {
            disk->reserve_given = false;
            disk_report(disk, "the disk reserve was restored");
        }
        break;
    case JOB_RESERVE_FREE:
        job_done_task(disk, DISK_TASK_RESERVE);
        disk->reserve_present = disk->job_error != 0;
        disk->reserve_given = !disk->reserve_present;
        if (disk->reserve_given) {
            disk_report(disk, "the disk is full: the reserve was released; free some space");
        }
        break;
    case JOB_REMOVE_OLD:
        disk_old_report(disk);
        break;
    }
    disk_continue_close(disk);
}

static void job_start(struct disk *disk, enum job_kind job)
{
    CHECK(disk->job == JOB_NONE);
    disk->job = job;
    if (job == JOB_WATERMARK) {
        atomic_store(&disk->segment_closed, false);
        disk->job_watermark.index = disk->noted;
        disk->probe_ticket = ++disk->ticket;
    } else if (job == JOB_MARK) {
        disk->job_sets_mark = disk->marks_to_set != 0;
        unsigned *marks = disk->job_sets_mark ? &disk->marks_to_set : &disk->marks_to_clear;
        disk->job_mark = (enum disk_mark)__builtin_ctz(*marks);
        *marks &= ~(1u << disk->job_mark);
    } else if (job == JOB_REMOVE_OLD) {
        disk->job_keep_from = disk->keep_from;
        disk->job_sole = disk->sole;
        disk->keep_from = 0;
    }
    disk->work.data = disk;
    CHECK(uv_queue_work(disk->loop, &disk->work, on_work, on_work_done) == 0);
}

/* Returns the next background job for the thread pool, or JOB_NONE. Jobs that mark the log,
 * manage the reserve file or remove old files come first, because they are rare. A write of the
 * watermark file could starve them: it is always due while the log is busy, and while a `probe` has
 * to test whether the disk hangs. */
static enum job_kind job_choose(struct disk *disk, uint64_t now_ns, bool probe)
{
    if (is_mark_due(disk)) {
        return JOB_MARK;
    }
    bool low = disk->io.capacity < CAPACITY_LOW_KIB;
    if (disk->options.reserve_len > 0 && disk->space_known) {
        disk->space_known = false; /* each measurement is acted on once */
        if (low && disk->reserve_present && disk->free_len < SPACE_LOW_LEN) {
            return JOB_RESERVE_FREE;
        }
        if (!disk->reserve_present &&
            disk->free_len >= disk->options.reserve_len + DISK_RESERVE_ROOM_LEN) {
            return JOB_RESERVE_MAKE;
        }
    }
    if ((low || !disk->reserve_present) &&
        (disk->space_looked_ns == 0 || now_ns - disk->space_looked_ns >= SPACE_PERIOD_NS)) {
        disk->space_looked_ns = now_ns;
        return JOB_SPACE;
    }
    if (disk->keep_from > 0) {
        return JOB_REMOVE_OLD;
    }
    if (disk->noted - disk->watermark.index >= WATERMARK_ENTRIES ||
        disk->watermark.index < min_u64(disk->noted, disk->configuration_index) ||
        (watermark_behind(disk) && now_ns - disk->behind_since_ns >= WATERMARK_PERIOD_NS) ||
        probe) {
        /* Restart the lag for indexes that are noted during this write. */
        disk->behind_since_ns = now_ns;
        return JOB_WATERMARK;
    }
    return JOB_NONE;
}

/* Tells the slow-disk detector (disk_pace.h) which kinds of disk work are in progress, and logs
 * when the disk becomes slow or recovers. Call it before new work is started, so that each piece of
 * work is timed from its own start. Work that waits for space, or fails and is retried, has its own
 * warning and is left out. */
static void time_work(struct disk *disk, uint64_t now_ns, bool append_waits)
{
    const bool busy[DISK_WORK_COUNT] = {
        [DISK_WORK_SEGMENT] = append_waits && disk->log_ticket == 0 && !disk_low(disk),
        [DISK_WORK_SNAPSHOT_STORE] =
            disk->put_outer != nullptr && disk_task_failure(disk, DISK_TASK_SNAPSHOT) == nullptr,
        [DISK_WORK_SNAPSHOT_READ] = disk->snapshot_read != nullptr,
        [DISK_WORK_TRUNCATE] = disk->cutting,
        [DISK_WORK_UPKEEP] = disk->job != JOB_NONE && disk->probe_ticket == 0,
        [DISK_WORK_SCAN] = disk_watch_scanning(disk->watch),
    };
    if (disk_pace_tick(disk->pace, now_ns, busy)) {
        const char *problem = disk_pace_problem(disk->pace);
        struct disk_detail line;
        disk_say(&line, "the disk is %s%s", problem != nullptr ? "slow: " : "no longer slow",
                 problem != nullptr ? problem : "");
        disk_report(disk, line.text);
    }
}

void disk_tick(struct disk *disk, uint64_t now_ns, bool append_waits)
{
    if (!disk->started || disk->closing) {
        return;
    }
    atomic_store(&disk->runs, true);
    time_work(disk, now_ns, append_waits);
    disk_watch_tick(disk->watch, now_ns);
    if (disk->behind_since_ns == 0 && watermark_behind(disk)) {
        disk->behind_since_ns = now_ns;
    }
    /* Entries or a snapshot wait for work that may take long on a healthy disk too. */
    bool stores =
        disk->put_outer != nullptr && disk_task_failure(disk, DISK_TASK_SNAPSHOT) == nullptr;
    bool probe = (append_waits || stores) && disk->log_ticket == 0;
    if (disk->job != JOB_NONE) {
        if (probe && disk->probe_ticket == 0) {
            disk->probe_ticket = ++disk->ticket;
        }
        return;
    }
    enum job_kind job = job_choose(disk, now_ns, probe);
    if (job != JOB_NONE) {
        job_start(disk, job);
    }
}

void disk_note_durable(struct disk *disk, raft_index index)
{
    if (index > disk->noted) {
        disk->noted = index;
    }
}

void disk_note_configuration(struct disk *disk, raft_index index)
{
    disk->configuration_index = index;
}

void disk_note_incomplete(struct disk *disk, bool incomplete)
{
    disk_note_mark(disk, DISK_MARK_INCOMPLETE, incomplete);
}

void disk_note_mark(struct disk *disk, enum disk_mark mark, bool set)
{
    unsigned bit = 1u << mark;
    disk->marks_to_set = set ? disk->marks_to_set | bit : disk->marks_to_set & ~bit;
    disk->marks_to_clear = set ? disk->marks_to_clear & ~bit : disk->marks_to_clear | bit;
    if (disk->job == JOB_NONE) {
        job_start(disk, JOB_MARK);
    }
}

bool disk_is_marking(struct disk *disk)
{
    return is_mark_due(disk) || disk->job == JOB_MARK || disk_failure(disk) != nullptr;
}

uint64_t disk_oldest_write(const struct disk *disk)
{
    /* Subtracting 1 makes 0, which stands for no write, the largest number. */
    return min_u64(min_u64(disk->log_ticket - 1, disk->probe_ticket - 1), disk->term.ticket - 1) +
           1;
}

void disk_write_times(const struct disk *disk, uint64_t *out_last_us, uint64_t *out_max_us)
{
    *out_last_us = disk->log_last_ns / 1000;
    *out_max_us = disk->log_max_ns / 1000;
}

const struct histogram *disk_write_histogram(const struct disk *disk)
{
    return &disk->log_writes;
}

bool disk_low(const struct disk *disk)
{
    return disk->reserve_given || (disk->io.capacity < CAPACITY_LOW_KIB &&
                                   disk->space_looked_ns != 0 && disk->free_len < SPACE_LOW_LEN);
}

bool disk_slow(const struct disk *disk)
{
    return disk->started && disk_pace_is_slow(disk->pace);
}

const char *disk_slow_work(const struct disk *disk)
{
    return disk->started ? disk_pace_problem(disk->pace) : nullptr;
}

bool disk_has_reserve(const struct disk *disk)
{
    return disk->reserve_present;
}

const char *disk_task_failure(const struct disk *disk, enum disk_task task)
{
    return disk->started ? disk_retries_text(disk->retries, task) : nullptr;
}

const char *disk_snapshot_lost(struct disk *disk, raft_index index)
{
    const char *why = disk->snapshot_loss;
    disk->snapshot_loss = nullptr;
    disk->snapshot_index = index;
    return why;
}

/* --- start and end ---------------------------------------------------------------------------- */

static int transport_init(struct raft_uv_transport *, raft_id, const char *)
{
    return 0;
}

static int transport_listen(struct raft_uv_transport *, raft_uv_accept_cb)
{
    return 0;
}

/* The connect function of the dummy transport that libraft's disk backend requires. It is never
 * called: the backend connects only in order to send, and all messages bypass it. */
static int transport_connect(struct raft_uv_transport *, struct raft_uv_connect *, raft_id,
                             const char *, raft_uv_connect_cb)
{
    CHECK(false);
    return RAFT_INVALID;
}

static void transport_close(struct raft_uv_transport *transport, raft_uv_transport_close_cb cb)
{
    cb(transport);
}

void disk_options_init(struct disk_options *options)
{
    *options = (struct disk_options){
        .reserve_len = DISK_RESERVE_LEN,
        .retry_ms = DISK_RETRY_MS,
    };
}

/* Deletes the reserve file (space set aside for this case) if the disk is nearly full, because
 * libraft needs some space even to start. */
static void make_room_to_start(struct disk *disk)
{
    disk->reserve_present = faccessat(disk->dir_fd, "reserve", F_OK, 0) == 0;
    (void)unlinkat(disk->dir_fd, "reserve.new", 0);
    if (job_space(disk) == 0) {
        disk->free_len = disk->job_free_len;
        if (disk->reserve_present && disk->free_len < SPACE_LOW_LEN) {
            disk->reserve_present = job_reserve_free(disk) != 0;
            disk->reserve_given = !disk->reserve_present;
        }
    }
}

/* Makes disk->dir absolute. Libraft and the file watch keep using the path, and a host process may
 * change its working directory. */
static void make_path_absolute(struct disk *disk)
{
    char path[PATH_MAX];
    if (disk->dir[0] != '/' && realpath(disk->dir, path) != nullptr &&
        strlen(path) < PATH_LEN_MAX / 2) {
        memcpy(disk->dir, path, strlen(path) + 1);
    }
}

enum status disk_start(struct disk *disk, struct uv_loop_s *loop,
                       const struct disk_options *options, struct raft_io **out_io,
                       struct disk_detail *out_detail)
{
    CHECK(!disk->started && options->on_failure != nullptr);
    make_path_absolute(disk);
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    disk->options = *options;
    disk->loop = loop;
    make_room_to_start(disk);
    disk->transport = (struct raft_uv_transport){
        .version = 1,
        .init = transport_init,
        .listen = transport_listen,
        .connect = transport_connect,
        .close = transport_close,
    };
    disk->watch = disk_watch_create(disk);
    if (disk->watch == nullptr) {
        return disk_failed(out_detail, "open", path);
    }
    int code = raft_uv_init(&disk->io, loop, path, &disk->transport);
    if (code != 0) {
        disk_watch_destroy(disk->watch);
        disk_say(out_detail, "%s: %s", path, disk->io.errmsg);
        return code == RAFT_NAMETOOLONG ? STATUS_INVALID : STATUS_IO;
    }
    CHECK(uv_mutex_init(&disk->failure_mutex) == 0);
    CHECK(uv_async_init(loop, &disk->failure_async, on_failure_async) == 0);
    disk->failure_async.data = disk;
    disk->loop_thread = uv_thread_self();
    CHECK(uv_timer_init(loop, &disk->close_timer) == 0);
    disk->close_timer.data = disk;
    disk->tracer = (struct raft_tracer){.impl = disk, .version = 2, .emit = on_trace};
    raft_uv_set_tracer(&disk->io, &disk->tracer);
    raft_uv_set_segment_size(&disk->io, SEGMENT_LEN);
    raft_uv_set_disk_retry(&disk->io, options->retry_ms);
    raft_uv_set_auto_recovery(&disk->io, true);
    disk->on_pool_done = disk_continue_close;
    disk_old_init(disk);
    disk_term_init(disk);
    disk_barrier_init(disk);
    disk_cut_init(disk);
    disk_snapshot_init(disk);
    disk->retries = disk_retries_create(&disk->options);
    disk->pace = disk_pace_create();
    /* libraft closes the open segments that it finds */
    atomic_store(&disk->segment_closed, true);
    disk->started = true;
    *out_io = &disk->io;
    return STATUS_OK;
}

/* Reports a failure if libraft's close has made no progress for too long. It counts timer calls
 * rather than elapsed time, so that a paused process is not mistaken for a hung disk. */
static void on_close_timer(uv_timer_t *timer)
{
    struct disk *disk = timer->data;
    unsigned long signs = atomic_load(&disk->signs);
    disk->silent_ms = signs == disk->signs_seen ? disk->silent_ms + CLOSE_LOOK_MS : 0;
    disk->signs_seen = signs;
    if (disk->silent_ms < (disk->log_ticket != 0 ? CLOSE_WRITE_MS_MAX : CLOSE_SILENT_MS_MAX)) {
        return;
    }
    (void)uv_timer_stop(timer);
    char text[64];
    (void)snprintf(text, sizeof(text), "disk stalled %u ms during shutdown", disk->silent_ms);
    disk->options.on_failure(disk->options.ctx, STATUS_DEADLINE, text);
}

void disk_closing(struct disk *disk)
{
    CHECK(disk->started);
    CHECK(uv_timer_start(&disk->close_timer, on_close_timer, CLOSE_LOOK_MS, CLOSE_LOOK_MS) == 0);
}

static void on_async_closed(uv_handle_t *handle)
{
    struct disk *disk = handle->data;
    disk_close_cb cb = disk->close_cb;
    void *ctx = disk->close_ctx;
    uv_mutex_destroy(&disk->failure_mutex);
    disk_watch_destroy(disk->watch);
    disk_retries_destroy(disk->retries);
    disk_pace_destroy(disk->pace);
    disk_free(disk);
    if (cb != nullptr) {
        cb(ctx);
    }
}

static void on_timer_closed(uv_handle_t *handle)
{
    struct disk *disk = handle->data;
    uv_close((uv_handle_t *)&disk->failure_async, on_async_closed);
}

/* Takes the next step of disk_close() once none of this disk's work is in the thread pool: updates
 * the watermark file (how far the log is on disk and committed) a last time, then closes the
 * handles. */
static void disk_continue_close(struct disk *disk)
{
    if (!disk->closing || disk->job != JOB_NONE || disk->snapshot_read != nullptr ||
        disk->reader_count > 0 || disk->term.ticket != 0 || disk_watch_scanning(disk->watch)) {
        return;
    }
    if (is_mark_due(disk) && !disk->failure_met) {
        job_start(disk, JOB_MARK);
        return;
    }
    if (disk->keep_from > 0 && disk->sole.time != disk->job_sole.time && !disk->failure_met) {
        /* Remove the damaged snapshot that was replaced, or the next start would refuse it. */
        job_start(disk, JOB_REMOVE_OLD);
        return;
    }
    if (watermark_behind(disk) && !disk->failure_met) {
        job_start(disk, JOB_WATERMARK);
        return;
    }
    if (disk->failure_met && !disk->failure_reported && atomic_load(&disk->runs)) {
        disk_report(disk, disk->failure_text); /* on_failure is not called during a close */
    }
    raft_uv_close(&disk->io);
    disk_snapshot_remove_temp(disk);
    uv_close((uv_handle_t *)&disk->close_timer, on_timer_closed);
}

void disk_close(struct disk *disk, disk_close_cb cb, void *ctx)
{
    CHECK(!disk->closing);
    if (!disk->started) {
        disk_free(disk);
        if (cb != nullptr) {
            cb(ctx);
        }
        return;
    }
    disk->closing = true;
    disk->close_cb = cb;
    disk->close_ctx = ctx;
    disk_continue_close(disk);
}
