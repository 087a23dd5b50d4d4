/* See the header. A new kind of file call in raft/ needs a wrapper here. */
#include "tests/disk/file_calls.h"

#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>
#include <uv.h>

#include "raft/disk/disk_internal.h"
#include "tests/disk/failures.h"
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

/* Calls a function of power.h, whose own file calls must not fail. */
#define NOTE(call) (failures_suspend(true), call, failures_suspend(false))

/* Lets the job pause and the node die. Returns false in the parent. */
static bool before_change(const char *call, const char *path)
{
    if (calls.on_kill == nullptr) {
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
    path[0] = '\0';
    if (world->verbose) {
        path_of(fd, path);
    }
    return before_change(call, path);
}

/* --- names ------------------------------------------------------------------------------------ */

/* These `before_` functions return false if the call is to fail. */
static bool before_open(int dir, const char *name, int flags)
{
    if (fails((flags & O_CREAT) != 0 ? CALL_KIND_CREATE : CALL_KIND_OPEN, name)) {
        return false;
    }
    if ((flags & (O_CREAT | O_TRUNC)) != 0 && before_change("create", name)) {
        NOTE(power_note_open(dir, name, flags));
    }
    return true;
}

WRAP(int, openat, int dir, const char *name, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    va_end(args);
    return before_open(dir, name, flags) ? real_openat(dir, name, flags, mode) : -1;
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
    return before_open(AT_FDCWD, path, flags)
               ? real_uv_fs_open(loop, request, path, flags, mode, cb)
               : -errno;
}

WRAP(int, mkdirat, int dir, const char *name, mode_t mode)
{
    return fails(CALL_KIND_CREATE, name) ? -1 : real_mkdirat(dir, name, mode);
}

WRAP(int, mkdir, const char *path, mode_t mode)
{
    return on_mkdirat(AT_FDCWD, path, mode);
}

static bool before_rename(int from_dir, const char *from, int to_dir, const char *to)
{
    if (fails(CALL_KIND_RENAME, strstr(from, "tmp-") != nullptr ? to : from)) {
        return false;
    }
    if (before_change("rename to", to)) {
        NOTE(power_note_rename(from_dir, from, to_dir, to));
    }
    return true;
}

WRAP(int, renameat, int from_dir, const char *from, int to_dir, const char *to)
{
    return before_rename(from_dir, from, to_dir, to) ? real_renameat(from_dir, from, to_dir, to)
                                                     : -1;
}

WRAP(int, rename, const char *from, const char *to)
{
    return on_renameat(AT_FDCWD, from, AT_FDCWD, to);
}

WRAP(int, uv_fs_rename, uv_loop_t *loop, uv_fs_t *request, const char *from, const char *to,
     uv_fs_cb cb)
{
    return before_rename(AT_FDCWD, from, AT_FDCWD, to)
               ? real_uv_fs_rename(loop, request, from, to, cb)
               : -errno;
}

WRAP(int, unlinkat, int dir, const char *name, int flags)
{
    if (fails(CALL_KIND_UNLINK, name)) {
        return -1;
    }
    if (before_change("unlink", name)) {
        NOTE(power_note_unlink(dir, name));
    }
    return real_unlinkat(dir, name, flags);
}

WRAP(int, unlink, const char *path)
{
    return on_unlinkat(AT_FDCWD, path, 0);
}

/* --- sizes and bytes -------------------------------------------------------------------------- */

static bool before_write(enum call_kind kind, int fd)
{
    if (before_change_of(kind == CALL_KIND_RESIZE ? "resize" : "write", fd)) {
        NOTE(power_note_write(fd));
    }
    return !fails_at(kind, fd);
}

WRAP(int, ftruncate, int fd, off_t len)
{
    return before_write(CALL_KIND_RESIZE, fd) ? real_ftruncate(fd, len) : -1;
}

WRAP(int, uv_fs_ftruncate, uv_loop_t *loop, uv_fs_t *request, uv_file fd, int64_t len, uv_fs_cb cb)
{
    return before_write(CALL_KIND_RESIZE, fd) ? real_uv_fs_ftruncate(loop, request, fd, len, cb)
                                              : -errno;
}

WRAP(int, posix_fallocate, int fd, off_t offset, off_t len)
{
    return before_write(CALL_KIND_RESIZE, fd) ? real_posix_fallocate(fd, offset, len) : errno;
}

/* raft/fsck calls this only to wait, and changes nothing. */
WRAP(int, fallocate, int fd, int mode, off_t offset, off_t len)
{
    return fails_at(CALL_KIND_RESIZE, fd) ? -1 : real_fallocate(fd, mode, offset, len);
}

/* Libraft's probe of the file system, whose file has no name. */
WRAP(ssize_t, write, int fd, const void *bytes, size_t len)
{
    return fails_at(CALL_KIND_WRITE, fd) ? -1 : real_write(fd, bytes, len);
}

WRAP(ssize_t, pwrite, int fd, const void *bytes, size_t len, off_t offset)
{
    return before_write(CALL_KIND_WRITE, fd) ? real_pwrite(fd, bytes, len, offset) : -1;
}

WRAP(int, uv_fs_write, uv_loop_t *loop, uv_fs_t *request, uv_file fd, const uv_buf_t *parts,
     unsigned count, int64_t offset, uv_fs_cb cb)
{
    return before_write(CALL_KIND_WRITE, fd)
               ? real_uv_fs_write(loop, request, fd, parts, count, offset, cb)
               : -errno;
}

/* A write of the log, which syncs itself. It can fail before or after its bytes have arrived. */
WRAP(ssize_t, pwritev2, int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
    if (!before_write(CALL_KIND_WRITE, fd)) {
        return -1;
    }
    ssize_t len = real_pwritev2(fd, parts, count, offset, flags & ~RWF_DSYNC);
    if (calls.ends_in_power_cut) {
        (void)before_change_of("end the write of", fd);
    }
    if (fails_at(CALL_KIND_SYNC, fd)) {
        return -1;
    }
    if ((flags & RWF_DSYNC) != 0) {
        NOTE(power_note_sync(fd));
    }
    return len;
}

/* --- syncs and closes ------------------------------------------------------------------------- */

WRAP(int, fsync, int fd)
{
    bool is_intercepted = before_change_of("sync", fd);
    if (fails_at(CALL_KIND_SYNC, fd)) {
        return -1;
    }
    if (is_intercepted) {
        NOTE(power_note_sync(fd));
    }
    return 0;
}

WRAP(int, fdatasync, int fd)
{
    return on_fsync(fd);
}

WRAP(int, uv_fs_fsync, uv_loop_t *loop, uv_fs_t *, uv_file fd, uv_fs_cb cb)
{
    CHECK(loop == nullptr && cb == nullptr);
    return on_fsync(fd) == 0 ? 0 : -errno;
}

WRAP(int, uv_fs_fdatasync, uv_loop_t *loop, uv_fs_t *request, uv_file fd, uv_fs_cb cb)
{
    return on_uv_fs_fsync(loop, request, fd, cb);
}

/* As in Linux, a close that fails has still released the descriptor. */
WRAP(int, close, int fd)
{
    bool has_failed = fd >= 0 && fails_at(CALL_KIND_CLOSE, fd);
    return real_close(fd) == 0 && !has_failed ? 0 : -1;
}

WRAP(int, uv_fs_close, uv_loop_t *loop, uv_fs_t *request, uv_file fd, uv_fs_cb cb)
{
    int error = fd >= 0 && fails_at(CALL_KIND_CLOSE, fd) ? errno : 0;
    int code = real_uv_fs_close(loop, request, fd, cb);
    errno = error;
    return error != 0 ? -error : code;
}

/* --- locks, flags and free space -------------------------------------------------------------- */

WRAP(int, flock, int fd, int operation)
{
    return fails_at(CALL_KIND_CONTROL, fd) ? -1 : real_flock(fd, operation);
}

/* F_GETFL does not reach the file system, and so never fails. */
WRAP(int, fcntl, int fd, int command, int flags)
{
    return command == F_SETFL && fails_at(CALL_KIND_CONTROL, fd) ? -1
                                                                 : real_fcntl(fd, command, flags);
}

WRAP(int, fstatvfs, int fd, struct statvfs *out_about)
{
    return fails_at(CALL_KIND_CONTROL, fd) ? -1 : real_fstatvfs(fd, out_about);
}

/* --- reads, whose results may be out of date when they are used ------------------------------- */

WRAP(int, uv_fs_stat, uv_loop_t *loop, uv_fs_t *request, const char *path, uv_fs_cb cb)
{
    pool_pause();
    return fails(CALL_KIND_STAT, path) ? -errno : real_uv_fs_stat(loop, request, path, cb);
}

WRAP(int, stat, const char *path, struct stat *out_about)
{
    return fails(CALL_KIND_STAT, path) ? -1 : real_stat(path, out_about);
}

WRAP(int, fstat, int fd, struct stat *out_about)
{
    return fails_at(CALL_KIND_STAT, fd) ? -1 : real_fstat(fd, out_about);
}

WRAP(int, faccessat, int dir, const char *name, int mode, int flags)
{
    return fails(CALL_KIND_STAT, name) ? -1 : real_faccessat(dir, name, mode, flags);
}

WRAP(int, access, const char *path, int mode)
{
    return on_faccessat(AT_FDCWD, path, mode, 0);
}

WRAP(ssize_t, read, int fd, void *bytes, size_t len)
{
    return fails_at(CALL_KIND_READ, fd) ? -1 : real_read(fd, bytes, len);
}

WRAP(ssize_t, pread, int fd, void *bytes, size_t len, off_t offset)
{
    return fails_at(CALL_KIND_READ, fd) ? -1 : real_pread(fd, bytes, len, offset);
}

/* The product wraps this function already, so this definition hides libuv's instead. */
int uv_fs_scandir(uv_loop_t *loop, uv_fs_t *request, const char *path, int flags, uv_fs_cb cb)
{
    union {
        void *symbol;
        typeof(uv_fs_scandir) *call;
    } real = {.symbol = dlsym(RTLD_NEXT, "uv_fs_scandir")};
    return fails(CALL_KIND_LIST, path) ? -errno : real.call(loop, request, path, flags, cb);
}

WRAP(DIR *, opendir, const char *path)
{
    return fails(CALL_KIND_LIST, path) ? nullptr : real_opendir(path);
}

/* Only the end of a listing fails, since a file system may give the names in any order. */
WRAP(struct dirent *, readdir, DIR *dir)
{
    struct dirent *entry = real_readdir(dir);
    if (entry == nullptr) {
        (void)fails_at(CALL_KIND_LIST, dirfd(dir));
    }
    return entry;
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
    int code = fails(CALL_KIND_STAT, name) ? -1 : real_fstatat(dir, name, out_about, flags);
    if (code == 0 && strncmp(name, "open-", 5) == 0 &&
        out_about->st_size == (off_t)world->segment_len) {
        out_about->st_size = SEGMENT_LEN;
    }
    return code;
}
