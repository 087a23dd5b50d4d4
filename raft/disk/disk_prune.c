/* Removes the segments and snapshots that a new snapshot has made obsolete, and tolerates files
 * that can't be removed.
 *
 * Libraft stores a snapshot and removes older snapshots and segments in one step. If a file can't
 * be removed, because it is immutable or damaged, libraft reports the whole snapshot as failed; the
 * node would stop, and stop again at the first snapshot after each start. So libraft is told to
 * keep all segments, and its failure to remove an old snapshot is not treated as an error. A job in
 * the pool removes the files instead. It reports a file that it can't remove once, and continues
 * with the others.
 *
 * A snapshot that replaces the log is different. There the segments must go at once. If one can't
 * be removed, the node stops, and does not start again until it is gone, because libraft would
 * number new entries from its end. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "fsm/base/list.h"
#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"
#include "raft/fsck/fsck_internal.h"
#include "raft/wrap/last_error.h"

#define SNAPSHOTS_RETAINED 2u

/* The linker substitutes this for the function with which libraft removes segments after it has
 * stored a snapshot (`--wrap`). */
int on_keep_trailing(struct raft_io **uv, void *segments, size_t count, raft_index last_index,
                     size_t trailing, char *errmsg) __asm__("__wrap_uvSegmentKeepTrailing");

static void on_put_done(struct raft_io_snapshot_put *put, int status)
{
    struct disk *disk = put->data;
    struct raft_io_snapshot_put *outer = disk->put_outer;
    disk->put_outer = nullptr;
    if (status == RAFT_IOERR && !disk->put_installs && atomic_load(&disk->put_retained_old)) {
        status = 0;
    }
    if (status == RAFT_IOERR) {
        last_error_get(LAST_ERROR_KIND_SNAPSHOT, disk->io.errmsg, sizeof disk->io.errmsg);
    }
    if (status == 0) {
        disk_retries_succeed(disk->retries, DISK_TASK_SNAPSHOT);
    }
    if (status == 0 && !disk->put_installs) {
        disk->keep_from = max_u64(disk->keep_from, disk->put_keeps_from);
        disk->sole = disk->put_sole.index != 0 ? disk->put_sole : disk->sole;
    }
    outer->cb(outer, status);
}

static int disk_snapshot_put(struct raft_io *io, unsigned trailing,
                             struct raft_io_snapshot_put *req, const struct raft_snapshot *snapshot,
                             raft_io_snapshot_put_cb cb)
{
    struct disk *disk = CONTAINER_OF(io, struct disk, io);
    CHECK(disk->put_outer == nullptr);
    disk->put_outer = req;
    req->cb = cb;
    disk->put.data = disk;
    disk->put_installs = trailing == 0;
    disk->put_keeps_from = snapshot->index > trailing ? snapshot->index - trailing + 1 : 1;
    disk->put_sole = (struct sole_snapshot){.index = trailing == UINT_MAX ? snapshot->index : 0,
                                            .time = uv_now(disk->loop)};
    atomic_store(&disk->put_retained_old, false);
    unsigned retained = disk->put_installs ? 0 : UINT_MAX;
    int code = disk->raft_snapshot_put(io, retained, &disk->put, snapshot, on_put_done);
    if (code != 0) {
        disk->put_outer = nullptr;
    }
    return code;
}

void disk_old_init(struct disk *disk)
{
    disk->raft_snapshot_put = disk->io.snapshot_put;
    disk->io.snapshot_put = disk_snapshot_put;
}

[[gnu::used]] int on_keep_trailing(struct raft_io **uv, void *, size_t, raft_index last_index,
                                   size_t trailing, char *errmsg)
{
    struct disk_detail why;
    struct disk *disk = disk_of_backend(uv);
    if (trailing > 0 || disk_segments_remove(disk, 0, last_index, &why) == STATUS_OK) {
        return 0;
    }
    (void)snprintf(errmsg, RAFT_ERRMSG_BUF_SIZE, "%.255s", why.text);
    disk_fail(disk, "installing a snapshot failed", why.text);
    return RAFT_IOERR;
}

static void remove_old(struct disk *disk, int dir, const char *name)
{
    if (unlinkat(dir, name, 0) == 0 || errno == ENOENT) {
        return;
    }
    if (disk->retained_count++ == 0) {
        disk_say(&disk->retained, "%s can't be removed: %s", name, strerror(errno));
    }
}

/* Returns true if `snapshot` was stored before the one that replaces a damaged snapshot. A file's
 * time is that of the monotonic clock, so one of an earlier boot can have any. But a time between
 * the replacement's and now is that of a further replacement, which this job must leave alone. */
static bool is_superseded(const struct snapshot_file *snapshot, const struct sole_snapshot *sole)
{
    return snapshot->index < sole->index ||
           (snapshot->index == sole->index &&
            (snapshot->time < sole->time || snapshot->time > uv_hrtime() / NS_PER_MS));
}

static void remove_old_of(struct disk *disk, const struct check *check)
{
    for (size_t idx = 0; idx < check->segment_count; idx++) {
        const struct segment *segment = &check->segments[idx];
        if (!segment->open && segment->last < disk->job_keep_from) {
            remove_old(disk, check->dir, segment->name);
        }
    }
    /* A snapshot with only one of its two files may be the one that is being stored, unless a
     * complete one has a higher index. */
    unsigned retained = 0;
    uint64_t newest_index = 0;
    for (size_t idx = check->snapshot_count; idx > 0; idx--) {
        const struct snapshot_file *snapshot = &check->snapshots[idx - 1];
        bool is_whole = snapshot->data && snapshot->meta;
        newest_index = is_whole ? max_u64(newest_index, snapshot->index) : newest_index;
        if (!is_superseded(snapshot, &disk->job_sole) &&
            (is_whole ? retained++ < SNAPSHOTS_RETAINED : snapshot->index >= newest_index)) {
            continue;
        }
        char meta[NAME_LEN_MAX + 8];
        (void)snprintf(meta, sizeof meta, "%s.meta", snapshot->name);
        remove_old(disk, check->dir, meta);
        remove_old(disk, check->dir, snapshot->name);
    }
}

int disk_old_remove(struct disk *disk)
{
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    struct disk_detail detail;
    struct check check = {.detail = &detail, .dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
    if (check.dir < 0) {
        return -1;
    }
    disk->retained_count = 0;
    int code = check_list_dir(&check, path) == STATUS_OK ? 0 : -1;
    if (code == 0) {
        remove_old_of(disk, &check);
        code = fsync(check.dir);
    }
    int error = errno;
    (void)close(check.dir);
    check_deinit(&check);
    errno = error;
    return code;
}

void disk_old_report(struct disk *disk)
{
    if (disk->job_error != 0) {
        disk_retries_fail(disk->retries, DISK_TASK_PRUNE, strerror(disk->job_error));
    } else if (disk->retained_count > 0) {
        struct disk_detail why;
        disk_say(&why, "%u old files could not be removed: %.350s", disk->retained_count,
                 disk->retained.text);
        disk_retries_fail(disk->retries, DISK_TASK_PRUNE, why.text);
    } else {
        disk_retries_succeed(disk->retries, DISK_TASK_PRUNE);
    }
}
