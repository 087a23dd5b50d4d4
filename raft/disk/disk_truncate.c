/* The data directory, a log that is cut: a follower drops what the next leader does not have.
 *
 * Libraft lists the segments and writes the one anew in which it cuts, in the pool. Where it can't
 * read the directory or that segment it tells nobody, and the log goes on behind entries that
 * should be gone. The next start would count it from their end, and the node have entries under
 * false numbers. So the linker has libraft call this in between (`--wrap`, CMakeLists.txt), and a
 * failure ends the node before anything is written.
 *
 * Whose log it is the tracer is told, on the same thread.
 *
 * Libraft that closes waits for a cut, but a snapshot that is given up meanwhile ends this wait.
 * The cut would go on in memory that is free, and in a directory that the next start may have. So
 * libraft is not told to close before the cut is over. */
#include <raft.h>

#include "fsm/base/list.h"
#include "raft/disk/disk_internal.h"

/* The linker's names: ours, and that of libraft's own, whose structs are its affair. */
int on_cut(void *uv, void *segment, raft_index index) __asm__("__wrap_uvSegmentTruncate");
int real_cut(void *uv, void *segment, raft_index index) __asm__("__real_uvSegmentTruncate");
int on_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
            uv_fs_cb cb) __asm__("__wrap_uv_fs_scandir");
int real_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
              uv_fs_cb cb) __asm__("__real_uv_fs_scandir");

/* The tracer says it right before the call that it is for, which takes it. */
static _Thread_local struct disk *cut_disk;

static void end_call(int code, const char *why)
{
    struct disk *disk = cut_disk;
    cut_disk = NULL;
    if (code != 0 && disk != NULL) {
        disk_meet_failure(disk, "truncating the log failed", why);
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

/* Libraft tells this before it goes on to the next cut or write, which are not to begin any more.
 * It never ends its closing inside the call. */
void disk_cut_end(struct disk *disk)
{
    disk->cutting = false;
    raft_io_close_cb cb = disk->close_waits;
    if (cb != NULL) {
        disk->close_waits = NULL;
        disk->raft_close(&disk->io, cb);
    }
}

__attribute__((used)) int on_cut(void *uv, void *segment, raft_index index)
{
    int code = real_cut(uv, segment, index);
    end_call(code, raft_strerror(code));
    return code;
}

__attribute__((used)) int on_scan(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags,
                                  uv_fs_cb cb)
{
    int count = real_scan(loop, request, path, flags, cb);
    int code = count < 0 ? count : 0;
    end_call(code, code == 0 ? "" : uv_strerror(code));
    return count;
}
