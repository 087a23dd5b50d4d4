/* Files that are gone, or still there, when libraft does not expect it.
 *
 * Gone: disk_prune.c removes old files in one thread of the pool while libraft may list or remove
 * the same ones in another, as when it installs a snapshot. To libraft a file that it can't find
 * any more is a failure of the disk, and ends the node.
 *
 * Still there: a segment that was made stays when its directory can't be synced. The next try has
 * the same name and finds it in the way, and so do all that follow.
 *
 * And without O_DIRECT: libraft refuses a file system that lacks it, unless it knows its name.
 *
 * The linker puts these functions in the place of libraft's (`--wrap`, CMakeLists.txt). They keep
 * nothing, and know files by their paths alone: several nodes of one process can't meet in them. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "raft/wrap/last_error.h"

/* The linker's names: ours, and those of libraft's own. */
int on_unlink(const char *path) __asm__("__wrap_UvOsUnlink");
int on_is_empty(const char *dir, const char *name, bool *out_empty,
                char *errmsg) __asm__("__wrap_UvFsFileIsEmpty");
int real_is_empty(const char *dir, const char *name, bool *out_empty,
                  char *errmsg) __asm__("__real_UvFsFileIsEmpty");
int on_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                char *errmsg) __asm__("__wrap_UvFsAllocateFile");
int real_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                  char *errmsg) __asm__("__real_UvFsAllocateFile");
int on_set_direct(int fd) __asm__("__wrap_UvOsSetDirectIo");
int real_set_direct(int fd) __asm__("__real_UvOsSetDirectIo");

static bool is_blank(const char *path);

__attribute__((used)) int on_unlink(const char *path)
{
    return unlink(path) == 0 || errno == ENOENT ? 0 : -errno;
}

/* Libraft passes over empty snapshots when it lists them. An empty segment is a damaged one. */
__attribute__((used)) int on_is_empty(const char *dir, const char *name, bool *out_empty,
                                      char *errmsg)
{
    int code = real_is_empty(dir, name, out_empty, errmsg);
    if (code == 0 || strncmp(name, "snapshot-", 9) != 0) {
        return code;
    }
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    if (access(path, F_OK) == 0 || errno != ENOENT) {
        return code;
    }
    *out_empty = true;
    return 0;
}

__attribute__((used)) int on_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                                      char *errmsg)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    if (is_blank(path)) {
        (void)unlink(path);
    }
    int code = real_allocate(dir, name, len, out_fd, errmsg);
    last_error_set(LAST_ERROR_KIND_SEGMENT, code != 0 ? errmsg : "its directory can't be synced");
    return code;
}

/* The log is synced with or without it. */
__attribute__((used)) int on_set_direct(int fd)
{
    int code = real_set_direct(fd);
    return code == -EINVAL || code == -EOPNOTSUPP ? 0 : code;
}

/* A segment that was written to begins with the number of its format. */
static bool is_blank(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    uint64_t format = 0;
    ssize_t len = pread(fd, &format, sizeof format, 0);
    (void)close(fd);
    return len >= 0 && format == 0;
}
