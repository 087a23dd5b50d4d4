/* A scan takes what the loop knows when it starts, and lists the directory afterwards, so whatever
 * it expects was stored before. Libraft renames and removes files meanwhile, and a listing may miss
 * a file that is being renamed: what only a listing shows must be missing in two scans in a row. */
#include "raft/disk/disk_watch.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/list.h"
#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"
#include "raft/fsck/fsck_internal.h"

#define SCANS_TO_CONFIRM 2u

/* Files that stay once they have been there. */
static const char *const lasting_names[] = {"identity", "raft/metadata1", "raft/metadata2"};

#define LASTING_COUNT (sizeof lasting_names / sizeof lasting_names[0])

/* Belongs to the pool while a scan runs. */
struct scan {
    struct watermark stored; /* what the log held at least when the scan began */
    uint64_t snapshot_index; /* likewise */
    bool lasting_seen[LASTING_COUNT];
    uint64_t written_counter; /* of an open segment that is known to have entries; 0: none */
    unsigned log_misses;      /* scans in a row that did not find the whole log */
    unsigned snapshot_misses;
    struct disk_detail loss; /* empty: none */
};

struct disk_watch {
    struct disk *disk;
    int raft_fd;
    uv_work_t work;
    bool scanning;
    uint64_t scanned_ns;
    struct scan scan;
};

static void on_scan_work(uv_work_t *work);
static void on_scan_done(uv_work_t *work, int status);
static bool is_gone(int error);
static bool scan_names(struct disk_watch *watch);
static bool still_named(struct disk_watch *watch, const char *name, int fd);
static void scan_log(struct scan *scan, const struct check *listing);
static bool open_segment_written(struct scan *scan, const struct check *listing);

struct disk_watch *disk_watch_create(struct disk *disk)
{
    int raft_fd = openat(disk->dir_fd, "raft", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (raft_fd < 0) {
        return NULL;
    }
    struct disk_watch *watch = calloc(1, sizeof *watch);
    CHECK(watch != NULL);
    watch->disk = disk;
    watch->raft_fd = raft_fd;
    for (size_t idx = 0; idx < LASTING_COUNT; idx++) {
        watch->scan.lasting_seen[idx] = faccessat(disk->dir_fd, lasting_names[idx], F_OK, 0) == 0;
    }
    return watch;
}

void disk_watch_destroy(struct disk_watch *watch)
{
    CHECK(!watch->scanning);
    (void)close(watch->raft_fd);
    free(watch);
}

void disk_watch_tick(struct disk_watch *watch, uint64_t now_ns)
{
    if (watch->scanning) {
        return;
    }
    struct disk *disk = watch->disk;
    struct scan *scan = &watch->scan;
    bool busy = disk->noted != scan->stored.index || scan->log_misses + scan->snapshot_misses > 0;
    if (now_ns - watch->scanned_ns < (busy ? DISK_WATCH_BUSY_NS : DISK_WATCH_IDLE_NS)) {
        return;
    }
    watch->scanned_ns = now_ns;
    watch->scanning = true;
    scan->stored = (struct watermark){.index = disk->noted, .closed = disk->watermark.closed};
    scan->snapshot_index = disk->snapshot_index;
    CHECK(uv_queue_work(disk->loop, &watch->work, on_scan_work, on_scan_done) == 0);
}

bool disk_watch_scanning(const struct disk_watch *watch)
{
    return watch->scanning;
}

static void on_scan_work(uv_work_t *work)
{
    struct disk_watch *watch = CONTAINER_OF(work, struct disk_watch, work);
    if (!scan_names(watch)) {
        return;
    }
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(watch->disk, path);
    struct disk_detail ignored;
    struct check listing = {.detail = &ignored, .dir = watch->raft_fd};
    if (check_list_dir(&listing, path) == STATUS_OK) {
        scan_log(&watch->scan, &listing);
    }
    check_deinit(&listing);
}

static void on_scan_done(uv_work_t *work, int status)
{
    (void)status;
    struct disk_watch *watch = CONTAINER_OF(work, struct disk_watch, work);
    watch->scanning = false;
    if (watch->scan.loss.text[0] != '\0') {
        disk_meet_failure(watch->disk, "files of the running node are gone", watch->scan.loss.text);
    }
    if (watch->scan.snapshot_misses >= SCANS_TO_CONFIRM) {
        watch->scan.snapshot_misses = 0;
        watch->disk->snapshot_loss = "its file is missing";
    }
    watch->disk->on_pool_done(watch->disk);
}

static bool is_gone(int error)
{
    return error == ENOENT || error == ENOTDIR || error == ESTALE;
}

/* False: something is lost. */
static bool scan_names(struct disk_watch *watch)
{
    const struct disk *disk = watch->disk;
    bool whole = still_named(watch, "", disk->dir_fd) &&
                 still_named(watch, "raft", watch->raft_fd) &&
                 still_named(watch, "lock", disk->lock_fd) &&
                 still_named(watch, "watermark", disk->watermark_fd);
    for (size_t idx = 0; idx < LASTING_COUNT && whole; idx++) {
        if (faccessat(disk->dir_fd, lasting_names[idx], F_OK, 0) == 0) {
            watch->scan.lasting_seen[idx] = true;
        } else if (watch->scan.lasting_seen[idx] && is_gone(errno)) {
            disk_say(&watch->scan.loss, "%.300s/%s was removed", disk->dir, lasting_names[idx]);
            whole = false;
        }
    }
    return whole;
}

/* Whether the name in the data directory still leads to the open file. */
static bool still_named(struct disk_watch *watch, const char *name, int fd)
{
    char path[PATH_LEN_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/%s", watch->disk->dir, name);
    struct stat named;
    struct stat opened;
    const char *loss = NULL;
    if (stat(path, &named) != 0 || fstat(fd, &opened) != 0) {
        loss = is_gone(errno) ? "removed or renamed" : NULL;
    } else if (named.st_dev != opened.st_dev || named.st_ino != opened.st_ino) {
        loss = "replaced";
    }
    if (loss != NULL) {
        disk_say(&watch->scan.loss, "%.300s was %s", path, loss);
    }
    return loss == NULL;
}

/* The newest snapshot, the closed segments behind it and an open one must cover the stored log. */
static void scan_log(struct scan *scan, const struct check *listing)
{
    uint64_t covered = 0;
    for (size_t idx = 0; idx < listing->snapshot_count; idx++) {
        const struct snapshot_file *file = &listing->snapshots[idx];
        covered = file->data && file->meta ? max_u64(covered, file->index) : covered;
    }
    scan->snapshot_misses = covered < scan->snapshot_index ? scan->snapshot_misses + 1 : 0;
    covered = max_u64(covered, scan->snapshot_index);
    for (size_t idx = 0; idx < listing->segment_count; idx++) {
        const struct segment *segment = &listing->segments[idx];
        if (!segment->open && segment->first <= covered + 1) {
            covered = max_u64(covered, segment->last);
        }
    }
    bool whole = covered >= scan->stored.index ||
                 (covered >= scan->stored.closed && open_segment_written(scan, listing));
    scan->log_misses = whole ? 0 : scan->log_misses + 1;
    if (scan->log_misses >= SCANS_TO_CONFIRM) {
        disk_say(&scan->loss, "the segment in raft/ that held log entry %llu was removed",
                 (unsigned long long)covered + 1);
    }
}

/* Whether an open segment has entries, or may have. Each is read only until it has some: a read
 * through the page cache slows down the next direct write. */
static bool open_segment_written(struct scan *scan, const struct check *listing)
{
    for (size_t idx = 0; idx < listing->segment_count; idx++) {
        const struct segment *segment = &listing->segments[idx];
        if (!segment->open) {
            continue;
        }
        if (segment->counter == scan->written_counter) {
            return true;
        }
        uint64_t format = 0; /* the first bytes that are written */
        int fd = openat(listing->dir, segment->name, O_RDONLY | O_CLOEXEC);
        if (fd < 0) {
            return true;
        }
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM);
        ssize_t len = pread(fd, &format, sizeof format, 0);
        (void)close(fd);
        if (len < 0 || format != 0) {
            scan->written_counter = format != 0 ? segment->counter : 0;
            return true;
        }
    }
    return false;
}
