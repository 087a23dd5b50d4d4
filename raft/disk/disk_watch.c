/* A scan first copies what the loop knows and then lists the directory, so everything that it
 * expects was stored before the listing. Libraft renames and removes files meanwhile, and a listing
 * may miss a file that is being renamed. So a loss that only a listing shows must appear in two
 * scans in a row. */
#include "raft/disk/disk_watch.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/list.h"
#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"
#include "raft/fsck/fsck_internal.h"

#define SCANS_TO_CONFIRM 2u

/* Files that must never disappear once they exist. */
static const char *const lasting_names[] = {"identity", "raft/metadata1", "raft/metadata2"};

#define LASTING_COUNT (sizeof lasting_names / sizeof lasting_names[0])

/* A file in raft/ that is never written to again, and the length with which it was first seen. */
struct file_len {
    char name[NAME_LEN_MAX + 8];
    ino_t inode;
    off_t len;
};

struct file_lens {
    struct file_len *items; /* owned */
    size_t count;
};

/* The state of the periodic scans that detect lost files in the data directory. While a scan runs,
 * only its pool thread may touch this struct. */
struct scan {
    struct watermark stored; /* How far the log was known to be stored when the scan began. */
    /* The index of the snapshot that was known to be stored when the scan began. */
    uint64_t snapshot_index;
    bool lasting_seen[LASTING_COUNT];
    /* The N in the name open-N of a log segment that is still being written and is known to have
     * entries; 0 if none is known. */
    uint64_t written_counter;
    /* How many scans in a row found a part of the stored log missing from the directory. */
    unsigned log_misses;
    unsigned snapshot_misses;
    /* How many scans in a row could not list the log directory raft/. */
    unsigned list_failures;
    struct disk_detail list_failure;
    struct file_lens lens;      /* The file lengths that the previous scan recorded. */
    struct file_lens lens_next; /* The file lengths that the running scan is recording. */
    struct disk_detail loss;    /* Describes the lost file; empty if none is lost. */
};

struct disk_watch {
    struct disk *disk;
    int raft_fd;
    uv_work_t work;
    bool scanning;
    uint64_t scanned_ns;
    atomic_ulong closings_begun; /* How many segments libraft has begun to close. */
    atomic_ulong closings_ended;
    struct scan scan;
};

static void on_scan_work(uv_work_t *work);
static void on_scan_done(uv_work_t *work, int status);
static bool is_gone(int error);
static bool scan_names(struct disk_watch *watch);
static bool still_named(struct disk_watch *watch, const char *name, int fd);
static bool has_content(int dir_fd, const char *name);
static void scan_log(struct disk_watch *watch, const struct check *listing);
static bool keeps_len(struct scan *scan, int dir_fd, const char *name, const char *suffix);
static bool open_segment_written(struct disk_watch *watch, const struct check *listing);
static bool is_open_segment_cut(struct disk_watch *watch, const char *name);

struct disk_watch *disk_watch_create(struct disk *disk)
{
    CHECK(disk->loop != nullptr);
    int raft_fd = openat(disk->dir_fd, "raft", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (raft_fd < 0) {
        return nullptr;
    }
    struct disk_watch *watch = xcalloc(1, sizeof *watch);
    watch->disk = disk;
    watch->raft_fd = raft_fd;
    for (size_t idx = 0; idx < LASTING_COUNT; idx++) {
        watch->scan.lasting_seen[idx] = has_content(disk->dir_fd, lasting_names[idx]);
    }
    return watch;
}

void disk_watch_destroy(struct disk_watch *watch)
{
    CHECK(!watch->scanning);
    (void)close(watch->raft_fd);
    free(watch->scan.lens.items);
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

void disk_watch_segment_closing(struct disk_watch *watch)
{
    atomic_fetch_add(&watch->closings_begun, 1);
}

void disk_watch_segment_closed(struct disk_watch *watch)
{
    atomic_fetch_add(&watch->closings_ended, 1);
}

static void on_scan_work(uv_work_t *work)
{
    struct disk_watch *watch = CONTAINER_OF(work, struct disk_watch, work);
    if (!scan_names(watch)) {
        return;
    }
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(watch->disk, path);
    struct check listing = {.detail = &watch->scan.list_failure, .dir = watch->raft_fd};
    bool listed = check_list_dir(&listing, path) == STATUS_OK;
    watch->scan.list_failures = listed ? 0 : watch->scan.list_failures + 1;
    if (listed) {
        scan_log(watch, &listing);
    }
    check_deinit(&listing);
}

static void on_scan_done(uv_work_t *work, int)
{
    struct disk_watch *watch = CONTAINER_OF(work, struct disk_watch, work);
    watch->scanning = false;
    if (watch->scan.loss.text[0] != '\0') {
        disk_fail(watch->disk, "files of the running node are gone", watch->scan.loss.text);
    }
    if (watch->scan.snapshot_misses >= SCANS_TO_CONFIRM) {
        watch->scan.snapshot_misses = 0;
        watch->disk->snapshot_loss = "its file is missing or truncated";
    }
    if (watch->scan.list_failures >= SCANS_TO_CONFIRM) {
        disk_retries_fail(watch->disk->retries, DISK_TASK_SCAN, watch->scan.list_failure.text);
    } else if (watch->scan.list_failures == 0) {
        disk_retries_succeed(watch->disk->retries, DISK_TASK_SCAN);
    }
    watch->disk->on_pool_done(watch->disk);
}

static bool is_gone(int error)
{
    return error == ENOENT || error == ENOTDIR || error == ESTALE;
}

/* Checks that the directory, raft/, and the lock, watermark, identity and metadata files are still
 * in place. Returns false, and describes the loss in scan.loss, if one is not. */
static bool scan_names(struct disk_watch *watch)
{
    const struct disk *disk = watch->disk;
    bool whole = still_named(watch, "", disk->dir_fd) &&
                 still_named(watch, "raft", watch->raft_fd) &&
                 still_named(watch, "lock", disk->lock_fd) &&
                 still_named(watch, "watermark", disk->watermark_fd);
    for (size_t idx = 0; idx < LASTING_COUNT && whole; idx++) {
        if (has_content(disk->dir_fd, lasting_names[idx])) {
            watch->scan.lasting_seen[idx] = true;
        } else if (watch->scan.lasting_seen[idx] && is_gone(errno)) {
            disk_say(&watch->scan.loss, "%.300s/%s was removed or emptied", disk->dir,
                     lasting_names[idx]);
            whole = false;
        }
    }
    return whole;
}

/* Returns true if the file exists and is not empty. Otherwise errno says why; an empty file gives
 * ENOENT. */
static bool has_content(int dir_fd, const char *name)
{
    struct stat about;
    if (fstatat(dir_fd, name, &about, 0) != 0) {
        return false;
    }
    errno = ENOENT;
    return about.st_size > 0;
}

/* Returns false, and records the loss, if `name` in the data directory is gone or no longer refers
 * to the open file `fd`. */
static bool still_named(struct disk_watch *watch, const char *name, int fd)
{
    char path[PATH_LEN_MAX + 16];
    (void)snprintf(path, sizeof path, "%s/%s", watch->disk->dir, name);
    struct stat named;
    struct stat opened;
    const char *loss = nullptr;
    if (stat(path, &named) != 0 || fstat(fd, &opened) != 0) {
        loss = is_gone(errno) ? "removed or renamed" : nullptr;
    } else if (named.st_dev != opened.st_dev || named.st_ino != opened.st_ino) {
        loss = "replaced";
    }
    if (loss != nullptr) {
        disk_say(&watch->scan.loss, "%.300s was %s", path, loss);
    }
    return loss == nullptr;
}

/* Checks that the newest snapshot, the closed segments after it and an open segment together cover
 * the stored log, and records a loss if they do not. */
static void scan_log(struct disk_watch *watch, const struct check *listing)
{
    struct scan *scan = &watch->scan;
    size_t file_count = listing->segment_count + 2 * listing->snapshot_count;
    scan->lens_next = (struct file_lens){calloc(file_count + 1, sizeof(struct file_len)), 0};
    CHECK(scan->lens_next.items != nullptr);
    uint64_t covered = 0;
    for (size_t idx = 0; idx < listing->snapshot_count; idx++) {
        const struct snapshot_file *file = &listing->snapshots[idx];
        bool has_data = file->data && keeps_len(scan, listing->dir, file->name, "");
        bool has_meta = file->meta && keeps_len(scan, listing->dir, file->name, ".meta");
        covered = has_data && has_meta ? max_u64(covered, file->index) : covered;
    }
    scan->snapshot_misses = covered < scan->snapshot_index ? scan->snapshot_misses + 1 : 0;
    covered = max_u64(covered, scan->snapshot_index);
    for (size_t idx = 0; idx < listing->segment_count; idx++) {
        const struct segment *segment = &listing->segments[idx];
        if (!segment->open && segment->first <= covered + 1 &&
            keeps_len(scan, listing->dir, segment->name, "")) {
            covered = max_u64(covered, segment->last);
        }
    }
    free(scan->lens.items);
    scan->lens = scan->lens_next;
    bool whole = covered >= scan->stored.index ||
                 (covered >= scan->stored.closed && open_segment_written(watch, listing));
    scan->log_misses = whole ? 0 : scan->log_misses + 1;
    if (scan->log_misses >= SCANS_TO_CONFIRM) {
        disk_say(&scan->loss,
                 "the segment in raft/ that held log entry %llu was removed or truncated",
                 (unsigned long long)covered + 1);
    }
}

/* Returns false if a closed segment or snapshot file is empty, or shorter than an earlier scan
 * found it; such files get their names only when they are complete. Records the length for the next
 * scan. */
static bool keeps_len(struct scan *scan, int dir_fd, const char *name, const char *suffix)
{
    struct file_len *file = &scan->lens_next.items[scan->lens_next.count];
    (void)snprintf(file->name, sizeof file->name, "%s%s", name, suffix);
    struct stat about;
    if (fstatat(dir_fd, file->name, &about, 0) != 0) {
        return true; /* the next listing tells whether it is gone */
    }
    scan->lens_next.count++;
    file->inode = about.st_ino;
    file->len = about.st_size;
    for (size_t idx = 0; idx < scan->lens.count; idx++) {
        const struct file_len *before = &scan->lens.items[idx];
        if (before->inode == file->inode && strcmp(before->name, file->name) == 0) {
            file->len = before->len;
        }
    }
    return about.st_size > 0 && about.st_size >= file->len;
}

/* Returns true if an open segment has entries, or may have, and was not truncated. A segment is
 * read only until it is known to have entries, because a read through the page cache slows down the
 * next direct write. */
static bool open_segment_written(struct disk_watch *watch, const struct check *listing)
{
    struct scan *scan = &watch->scan;
    for (size_t idx = 0; idx < listing->segment_count; idx++) {
        const struct segment *segment = &listing->segments[idx];
        if (!segment->open) {
            continue;
        }
        if (segment->counter == scan->written_counter) {
            return !is_open_segment_cut(watch, segment->name);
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
            return len < 0 || !is_open_segment_cut(watch, segment->name);
        }
    }
    return false;
}

/* Returns true if something other than libraft truncated this open segment. Libraft allocates an
 * open segment in full and shortens it only to close it, so a shorter file counts unless a segment
 * was being closed during this check. */
static bool is_open_segment_cut(struct disk_watch *watch, const char *name)
{
    unsigned long ended = atomic_load(&watch->closings_ended);
    struct stat about;
    return fstatat(watch->raft_fd, name, &about, 0) == 0 && about.st_size < (off_t)SEGMENT_LEN &&
           atomic_load(&watch->closings_begun) == ended;
}
