/* See the header. A new kind of file call in raft/ needs a wrapper here. */
#include "tests/disk/file_calls.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>
#include <uv.h>

#include "raft/disk/disk_internal.h"
#include "tests/disk/pool.h"
#include "tests/disk/power.h"
#include "tests/disk/world.h"

static struct {
    void (*on_kill)(void); /* NULL in the parent, whose calls pass unnoticed. */
    bool ends_in_power_cut;
    unsigned kill_countdown; /* 0 if no kill is planned. */
} calls;

void file_calls_intercept(bool ends_in_power_cut, void (*on_kill)(void))
{
    calls.ends_in_power_cut = ends_in_power_cut;
    calls.on_kill = on_kill;
}

void file_calls_kill_before(unsigned count)
{
    calls.kill_countdown = count;
}

static const char *base_name(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash != NULL ? slash + 1 : path;
}

/* Lets the job pause and the node die. Returns false in the parent. */
static bool before_change(const char *call, const char *path)
{
    if (calls.on_kill == NULL) {
        return false;
    }
    pool_pause();
    if (calls.kill_countdown > 0 && --calls.kill_countdown == 0) {
        calls.on_kill();
    }
    say("    job %u: %s %s", pool_running(), call, base_name(path));
    return true;
}

static bool before_change_of(const char *call, int fd)
{
    char path[PATH_MAX];
    ssize_t len = 0;
    if (world->verbose) {
        char link[32];
        (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        len = readlink(link, path, sizeof path - 1);
    }
    path[len > 0 ? len : 0] = '\0';
    return before_change(call, path);
}

/* --- names ------------------------------------------------------------------------------------ */

static void before_open(int dir, const char *name, int flags)
{
    if ((flags & (O_CREAT | O_TRUNC)) != 0 && before_change("create", name)) {
        power_note_open(dir, name, flags);
    }
}

WRAP(int, openat, int dir, const char *name, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    before_open(dir, name, flags);
    return real_openat(dir, name, flags, mode);
}

WRAP(int, open, const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    return on_openat(AT_FDCWD, path, flags, mode);
}

WRAP(int, uv_fs_open, uv_loop_t *loop, uv_fs_t *request, const char *path, int flags, int mode,
     uv_fs_cb cb)
{
    pool_pause();
    before_open(AT_FDCWD, path, flags);
    return real_uv_fs_open(loop, request, path, flags, mode, cb);
}

static void before_rename(int from_dir, const char *from, int to_dir, const char *to)
{
    if (before_change("rename to", to)) {
        power_note_rename(from_dir, from, to_dir, to);
    }
}

WRAP(int, renameat, int from_dir, const char *from, int to_dir, const char *to)
{
    before_rename(from_dir, from, to_dir, to);
    return real_renameat(from_dir, from, to_dir, to);
}

WRAP(int, rename, const char *from, const char *to)
{
    return on_renameat(AT_FDCWD, from, AT_FDCWD, to);
}

WRAP(int, uv_fs_rename, uv_loop_t *loop, uv_fs_t *request, const char *from, const char *to,
     uv_fs_cb cb)
{
    before_rename(AT_FDCWD, from, AT_FDCWD, to);
    return real_uv_fs_rename(loop, request, from, to, cb);
}

WRAP(int, unlinkat, int dir, const char *name, int flags)
{
    if (before_change("unlink", name)) {
        power_note_unlink(dir, name);
    }
    return real_unlinkat(dir, name, flags);
}

WRAP(int, unlink, const char *path)
{
    return on_unlinkat(AT_FDCWD, path, 0);
}

/* --- sizes and bytes -------------------------------------------------------------------------- */

static void before_write(const char *call, int fd)
{
    if (before_change_of(call, fd)) {
        power_note_write(fd);
    }
}

WRAP(int, ftruncate, int fd, off_t len)
{
    before_write("truncate", fd);
    return real_ftruncate(fd, len);
}

WRAP(int, uv_fs_ftruncate, uv_loop_t *loop, uv_fs_t *request, uv_file fd, int64_t len, uv_fs_cb cb)
{
    before_write("truncate", fd);
    return real_uv_fs_ftruncate(loop, request, fd, len, cb);
}

WRAP(int, posix_fallocate, int fd, off_t offset, off_t len)
{
    before_write("allocate", fd);
    return real_posix_fallocate(fd, offset, len);
}

WRAP(ssize_t, pwrite, int fd, const void *bytes, size_t len, off_t offset)
{
    before_write("write", fd);
    return real_pwrite(fd, bytes, len, offset);
}

WRAP(int, uv_fs_write, uv_loop_t *loop, uv_fs_t *request, uv_file fd, const uv_buf_t *parts,
     unsigned count, int64_t offset, uv_fs_cb cb)
{
    before_write("write", fd);
    return real_uv_fs_write(loop, request, fd, parts, count, offset, cb);
}

/* A write of the log, which syncs itself. */
WRAP(ssize_t, pwritev2, int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
    before_write("write", fd);
    ssize_t len = real_pwritev2(fd, parts, count, offset, flags & ~RWF_DSYNC);
    if (calls.ends_in_power_cut) {
        (void)before_change_of("end the write of", fd);
    }
    if ((flags & RWF_DSYNC) != 0) {
        power_note_sync(fd);
    }
    return len;
}

/* --- syncs ------------------------------------------------------------------------------------ */

WRAP(int, fsync, int fd)
{
    if (before_change_of("sync", fd)) {
        power_note_sync(fd);
    }
    return 0;
}

WRAP(int, fdatasync, int fd)
{
    return on_fsync(fd);
}

WRAP(int, uv_fs_fsync, uv_loop_t *loop, uv_fs_t *request, uv_file fd, uv_fs_cb cb)
{
    (void)request;
    CHECK(loop == NULL && cb == NULL);
    return on_fsync(fd);
}

WRAP(int, uv_fs_fdatasync, uv_loop_t *loop, uv_fs_t *request, uv_file fd, uv_fs_cb cb)
{
    return on_uv_fs_fsync(loop, request, fd, cb);
}

/* --- reads, whose results may be out of date when they are used ------------------------------- */

WRAP(int, uv_fs_stat, uv_loop_t *loop, uv_fs_t *request, const char *path, uv_fs_cb cb)
{
    pool_pause();
    return real_uv_fs_stat(loop, request, path, cb);
}

WRAP(int, closedir, DIR *dir)
{
    int code = real_closedir(dir);
    pool_pause();
    return code;
}

/* --- short segments: the three places that know the length of one ----------------------------- */

WRAP(void, raft_uv_set_segment_size, struct raft_io *io, size_t len)
{
    CHECK(len == SEGMENT_LEN);
    real_raft_uv_set_segment_size(io, world->segment_len);
}

WRAP(enum status, fsck, const char *dir, const struct fsck_options *options,
     struct disk_state *out_state, struct disk_detail *out_detail)
{
    struct fsck_options own = *options;
    own.segment_len = world->segment_len;
    return real_fsck(dir, &own, out_state, out_detail);
}

/* raft/disk/disk_watch.c takes an open segment of less than SEGMENT_LEN for a truncated one. */
WRAP(int, fstatat, int dir, const char *name, struct stat *out_about, int flags)
{
    pool_pause();
    int code = real_fstatat(dir, name, out_about, flags);
    if (code == 0 && strncmp(name, "open-", 5) == 0 &&
        out_about->st_size == (off_t)world->segment_len) {
        out_about->st_size = SEGMENT_LEN;
    }
    return code;
}
