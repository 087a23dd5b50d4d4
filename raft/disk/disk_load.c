/* Stops the node if libraft can't list its files or load its newest snapshot ("skipped snapshots"
 * in raft/README.md).
 *
 * Libraft leaves a snapshot out of its list if a `stat` fails, and loads an older one if a read
 * fails. It numbers the entries of an open segment from the snapshot that it has loaded, and
 * renames the segment, so acknowledged entries would be lost. A truncation whose listing fails is
 * dropped without a report. An older snapshot is never loaded, so it may be left out. The linker
 * routes these steps through this file (`--wrap`, CMakeLists.txt). */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "raft/disk/disk_internal.h"
#include "raft/fsck/fsck_internal.h"

/* A copy of libraft's private struct uvSnapshotInfo. */
struct snapshot_info {
    raft_term term;
    raft_index index;
    unsigned long long time;
    char meta_name[];
};

int on_match(struct raft_io **uv, const char *name, void **infos, size_t *count,
             bool *out_appended) __asm__("__wrap_UvSnapshotInfoAppendIfMatch");
int real_match(struct raft_io **uv, const char *name, void **infos, size_t *count,
               bool *out_appended) __asm__("__real_UvSnapshotInfoAppendIfMatch");
int on_list(struct raft_io **uv, void **snapshots, size_t *snapshot_count, void **segments,
            size_t *segment_count, char *errmsg) __asm__("__wrap_UvList");
int real_list(struct raft_io **uv, void **snapshots, size_t *snapshot_count, void **segments,
              size_t *segment_count, char *errmsg) __asm__("__real_UvList");
int on_load(struct raft_io **uv, struct snapshot_info *info, struct raft_snapshot *snapshot,
            char *errmsg) __asm__("__wrap_UvSnapshotLoad");
int real_load(struct raft_io **uv, struct snapshot_info *info, struct raft_snapshot *snapshot,
              char *errmsg) __asm__("__real_UvSnapshotLoad");

static void fail_snapshot(struct disk *disk, const char *meta_name, const char *error)
{
    struct disk_detail why;
    disk_say(&why, "raft/%.*s: %s", (int)strcspn(meta_name, "."), meta_name, error);
    disk_fail(disk, "reading a snapshot failed", why.text);
}

/* Returns true if the newest snapshot that has both of its files is another one than that of
 * `meta_name`. Goes by the names alone, and returns false if it can't list them. */
static bool is_obsolete(const struct disk *disk, const char *meta_name)
{
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    struct disk_detail detail;
    struct check check = {.detail = &detail, .dir = -1};
    char newest[NAME_LEN_MAX + 8] = "";
    if (check_list_dir(&check, path) == STATUS_OK) {
        for (size_t idx = 0; idx < check.snapshot_count; idx++) {
            if (check.snapshots[idx].data && check.snapshots[idx].meta) {
                (void)snprintf(newest, sizeof newest, "%s.meta", check.snapshots[idx].name);
            }
        }
    }
    check_deinit(&check);
    return newest[0] != '\0' && strcmp(newest, meta_name) != 0;
}

/* Never returns an error, after which libraft could free its list twice. on_list() returns it. */
[[gnu::used]] int on_match(struct raft_io **uv, const char *name, void **infos, size_t *count,
                           bool *out_appended)
{
    if (real_match(uv, name, infos, count, out_appended) != 0) {
        int error = errno;
        *out_appended = false;
        if (!is_obsolete(disk_of_backend(uv), name)) {
            fail_snapshot(disk_of_backend(uv), name, strerror(error));
        }
    }
    return 0;
}

/* Leaves both lists empty after an error, since libraft's callers free them in any case. */
[[gnu::used]] int on_list(struct raft_io **uv, void **snapshots, size_t *snapshot_count,
                          void **segments, size_t *segment_count, char *errmsg)
{
    struct disk *disk = disk_of_backend(uv);
    if (real_list(uv, snapshots, snapshot_count, segments, segment_count, errmsg) == 0) {
        if (disk_failure(disk) == nullptr) {
            return 0;
        }
        raft_free(*snapshots);
        raft_free(*segments);
    }
    /* Also after an earlier failure: this blocks a pool thread, whose error libraft would drop. */
    disk_fail(disk, "listing raft/ failed", errmsg);
    *snapshots = nullptr;
    *segments = nullptr;
    (void)snprintf(errmsg, RAFT_ERRMSG_BUF_SIZE, "%.255s", disk_failure(disk));
    return RAFT_IOERR;
}

/* Libraft calls this for one snapshot after the other, from the newest, until a call succeeds. */
[[gnu::used]] int on_load(struct raft_io **uv, struct snapshot_info *info,
                          struct raft_snapshot *snapshot, char *errmsg)
{
    struct disk *disk = disk_of_backend(uv);
    if (disk_failure(disk) == nullptr) {
        raft_configuration_init(&snapshot->configuration);
        if (real_load(uv, info, snapshot, errmsg) == 0) {
            return 0;
        }
        raft_configuration_close(&snapshot->configuration);
        fail_snapshot(disk, info->meta_name, errmsg);
    }
    (void)snprintf(errmsg, RAFT_ERRMSG_BUF_SIZE, "%.255s", disk_failure(disk));
    return RAFT_IOERR;
}
