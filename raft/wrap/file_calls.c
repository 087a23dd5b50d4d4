/* Replaces libraft's file functions to handle three cases that it does not expect, and to keep
 * the reasons of the failures that it reports without one.
 *
 * A file is already gone. disk_prune.c removes old files on one pool thread while libraft may list
 * or remove the same ones on another, as when it installs a snapshot. Libraft would treat a missing
 * file as a disk failure, which stops the node.
 *
 * A file is still there. A new segment stays if its directory can't be synced. Every retry uses the
 * same name, and would fail because the file exists.
 *
 * The file system lacks O_DIRECT. Libraft would refuse it, unless it is of a type that libraft
 * knows.
 *
 * The linker substitutes these functions for libraft's (`--wrap`, CMakeLists.txt). They know files
 * only by their paths and keep no state, so several nodes of one process do not interfere. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <raft.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "raft/wrap/last_error.h"

/* The linker redirects some of libraft's file operations to the on_ wrappers (`--wrap`). The real_
 * functions are libraft's originals. */
int on_unlink(const char *path) __asm__("__wrap_UvOsUnlink");
int on_is_empty(const char *dir, const char *name, bool *out_empty,
                char *errmsg) __asm__("__wrap_UvFsFileIsEmpty");
int real_is_empty(const char *dir, const char *name, bool *out_empty,
                  char *errmsg) __asm__("__real_UvFsFileIsEmpty");
int on_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                char *errmsg) __asm__("__wrap_UvFsAllocateFile");
int real_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                  char *errmsg) __asm__("__real_UvFsAllocateFile");
int on_sync_dir(const char *dir, char *errmsg) __asm__("__wrap_UvFsSyncDir");
int real_sync_dir(const char *dir, char *errmsg) __asm__("__real_UvFsSyncDir");
int on_overwrite(const char *dir, const char *name, const struct raft_buffer *bytes,
                 char *errmsg) __asm__("__wrap_UvFsMakeOrOverwriteFile");
int real_overwrite(const char *dir, const char *name, const struct raft_buffer *bytes,
                   char *errmsg) __asm__("__real_UvFsMakeOrOverwriteFile");
int on_set_direct(int fd) __asm__("__wrap_UvOsSetDirectIo");
int real_set_direct(int fd) __asm__("__real_UvOsSetDirectIo");

static bool is_blank(const char *path);

[[gnu::used]] int on_unlink(const char *path)
{
    return unlink(path) == 0 || errno == ENOENT ? 0 : -errno;
}

/* Reports a snapshot file that has vanished as empty, because libraft skips empty snapshots when it
 * lists them. A vanished segment stays an error, since an empty segment would count as damaged. */
[[gnu::used]] int on_is_empty(const char *dir, const char *name, bool *out_empty, char *errmsg)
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

[[gnu::used]] int on_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                              char *errmsg)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    if (is_blank(path)) {
        (void)unlink(path);
    }
    int code = real_allocate(dir, name, len, out_fd, errmsg);
    if (code != 0) {
        last_error_set(LAST_ERROR_KIND_SEGMENT, errmsg);
    }
    return code;
}

/* Records why a sync of raft/ has failed. Libraft syncs it for a new segment or a snapshot, and
 * drops the reason in both cases. */
[[gnu::used]] int on_sync_dir(const char *dir, char *errmsg)
{
    int code = real_sync_dir(dir, errmsg);
    if (code != 0) {
        last_error_set(LAST_ERROR_KIND_SEGMENT, errmsg);
        last_error_set(LAST_ERROR_KIND_SNAPSHOT, errmsg);
    }
    return code;
}

/* Adds the reason if the file of the term and the vote can't be opened. Libraft gives none. */
[[gnu::used]] int on_overwrite(const char *dir, const char *name, const struct raft_buffer *bytes,
                               char *errmsg)
{
    char why[RAFT_ERRMSG_BUF_SIZE] = "";
    int code = real_overwrite(dir, name, bytes, why);
    if (code != 0) {
        (void)snprintf(errmsg, sizeof why, "%s", why[0] != '\0' ? why : strerror(errno));
    }
    return code;
}

/* Enables O_DIRECT if the file system supports it, and succeeds either way. The log is synced with
 * or without it. */
[[gnu::used]] int on_set_direct(int fd)
{
    (void)real_set_direct(fd);
    return 0;
}

/* Returns true if the segment file exists and was never written to. A written segment begins with
 * its format number. */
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
