/* Makes log truncation safe. A follower truncates its log to drop entries that the new leader does
 * not have.
 *
 * In the pool, libraft lists the segments and rewrites the one that contains the truncation point.
 * If either fails, it reports nothing, and appends after entries that should be gone. The next
 * start would then give the later entries wrong indexes. So the linker routes those calls through
 * this file and disk_load.c (`--wrap`, CMakeLists.txt), and a failure stops the node before
 * anything is written.
 *
 * A trace message on the same thread, just before the call, identifies the disk.
 *
 * Libraft removes the later segments from the first to the last, so a kill would leave a gap that
 * looks like a lost segment. They are removed here instead, from the last ("removal order").
 *
 * Libraft's close waits for a truncation, but a snapshot that is abandoned meanwhile ends that
 * wait. The truncation would continue in freed memory, and in a directory that the next start may
 * already use. So libraft's close is delayed until the truncation is over. */
#include <errno.h>
#include <fcntl.h>
#include <raft.h>
#include <unistd.h>

#include "fsm/base/list.h"
#include "raft/disk/disk_internal.h"
#include "raft/fsck/fsck_internal.h"

/* The linker redirects libraft's calls that truncate and list segments to the on_ wrappers, which
 * report failures. The real_ functions are the originals. libraft's structs are private, hence the
 * void pointers. */
int on_cut(struct raft_io **uv, void *segment,
           raft_index index) __asm__("__wrap_uvSegmentTruncate");
int real_cut(struct raft_io **uv, void *segment,
             raft_index index) __asm__("__real_uvSegmentTruncate");
int on_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
            uv_fs_cb cb) __asm__("__wrap_uv_fs_scandir");
int real_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
              uv_fs_cb cb) __asm__("__real_uv_fs_scandir");

/* The disk whose log this thread is truncating. disk_cut_begin() sets it just before libraft lists
 * or truncates segments; the wrapper of that call reports any error to this disk and clears it. */
static thread_local struct disk *cut_disk;

static void end_call(int code, const char *why)
{
    struct disk *disk = cut_disk;
    cut_disk = nullptr;
    if (code != 0 && disk != nullptr) {
        disk_fail(disk, "truncating the log failed", why);
    }
}

static void close_behind_cut(struct raft_io *io, raft_io_close_cb cb)
{
    struct disk *disk = CONTAINER_OF(io, struct disk, io);
    if (disk->cutting) {
        disk->close_waits = cb;
        return;
    }
    disk->raft_close(io, cb);
}

void disk_cut_init(struct disk *disk)
{
    disk->raft_close = disk->io.close;
    disk->io.close = close_behind_cut;
}

void disk_cut_begin(struct disk *disk)
{
    cut_disk = disk;
}

/* Notes that a log truncation has ended, and starts a close that was waiting for it. Libraft
 * reports the end before it starts the next truncation or write, so closing here keeps those from
 * starting. Libraft never completes its close inside this call. */
void disk_cut_end(struct disk *disk)
{
    disk->cutting = false;
    raft_io_close_cb cb = disk->close_waits;
    if (cb != nullptr) {
        disk->close_waits = nullptr;
        disk->raft_close(&disk->io, cb);
    }
}

enum status disk_segments_remove(const struct disk *disk, raft_index after, raft_index ordered,
                                 struct disk_detail *out_detail)
{
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    struct check check = {.detail = out_detail,
                          .dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
    if (check.dir < 0) {
        return check_failed(&check, "open", path);
    }
    enum status status = check_list_dir(&check, path);
    for (size_t idx = check.segment_count; idx > 0 && status == STATUS_OK; idx--) {
        const struct segment *segment = &check.segments[idx - 1];
        if (segment->open || segment->first <= after) {
            continue;
        }
        /* The pruning may remove the same file. */
        if (unlinkat(check.dir, segment->name, 0) != 0 && errno != ENOENT) {
            status = check_failed(&check, "remove", segment->name);
        } else if (segment->last >= ordered && fsync(check.dir) != 0) {
            status = check_failed(&check, "sync", path);
        }
    }
    (void)close(check.dir);
    check_deinit(&check);
    return status;
}

[[gnu::used]] int on_cut(struct raft_io **uv, void *segment, raft_index index)
{
    int code = real_cut(uv, segment, index);
    end_call(code, (*uv)->errmsg);
    return code;
}

[[gnu::used]] int on_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
                          uv_fs_cb cb)
{
    struct disk_detail why;
    if (cut_disk != nullptr &&
        disk_segments_remove(cut_disk, cut_disk->barriers.cut_index, 0, &why) != STATUS_OK) {
        end_call(UV_EIO, why.text);
        return UV_EIO;
    }
    cut_disk = nullptr;
    return real_scan(loop, request, path, flags, cb); /* disk_load.c reports a failure */
}
