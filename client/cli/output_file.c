/* The content is staged first: in a temporary file beside the one that it replaces, or else in
 * memory. So the pace of a pipe's reader does not matter to the source of the content. */
#include "client/cli/output_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <linux/magic.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#define LINKS_MAX 40u /* the most symbolic links to follow, as in the kernel */

struct output_file {
    FILE *staged;
    char target[PATH_MAX];    /* the path, with its symbolic links followed */
    char temporary[PATH_MAX]; /* path of the temporary file; empty if there is none */
    /* The descriptor of the destination if it is written directly, and not replaced by a temporary
     * file; otherwise -1. */
    int fd;
    bool truncates; /* true if `fd` must be truncated before it is written */
    /* If the destination is written directly, the content, which is kept in memory until the
     * commit. */
    char *bytes;
    size_t len;
};

static bool open_destination(struct output_file *file, const char *path);
static bool is_mount_point(const char *path);
static bool follow_links(char *path, bool *out_is_descriptor);
static bool open_temporary(struct output_file *file);
static bool replace_target(struct output_file *file);
static bool write_in_place(const struct output_file *file);
static bool path_format(char *out, const char *directory, const char *name);
static const char *directory_of(const char *path, char *buf);

bool names_standard_output(const char *path)
{
    struct stat named;
    struct stat out;
    return strcmp(path, "-") == 0 || (stat(path, &named) == 0 && fstat(STDOUT_FILENO, &out) == 0 &&
                                      named.st_dev == out.st_dev && named.st_ino == out.st_ino);
}

struct output_file *output_file_open(const char *path)
{
    struct output_file *file = calloc(1, sizeof *file);
    if (file == nullptr) {
        return nullptr;
    }
    file->fd = -1;
    bool opened = open_destination(file, path);
    if (opened && file->fd >= 0) {
        file->staged = open_memstream(&file->bytes, &file->len);
    }
    if (!opened || file->staged == nullptr) {
        int error = errno;
        output_file_close(file);
        errno = error;
        return nullptr;
    }
    return file;
}

bool output_file_write(struct output_file *file, const void *bytes, size_t len)
{
    return len == 0 || fwrite(bytes, 1, len, file->staged) == len;
}

bool output_file_commit(struct output_file *file)
{
    return fflush(file->staged) == 0 &&
           (file->fd >= 0 ? write_in_place(file) : replace_target(file));
}

void output_file_close(struct output_file *file)
{
    if (file->staged != nullptr) {
        (void)fclose(file->staged);
    }
    if (file->fd >= 0) {
        (void)close(file->fd);
    }
    if (file->temporary[0] != '\0') {
        (void)unlink(file->temporary);
    }
    free(file->bytes);
    free(file);
}

/* Opens the destination, or a temporary file if the destination is to be replaced. The kernel
 * resolves the path first, so a link that it refuses to follow (protected_symlinks) is not followed
 * here either. */
static bool open_destination(struct output_file *file, const char *path)
{
    if (names_standard_output(path)) {
        file->fd = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, 0);
        return file->fd >= 0;
    }
    struct stat about;
    bool exists = stat(path, &about) == 0;
    bool is_descriptor = false;
    if ((!exists && errno != ENOENT) || !path_format(file->target, nullptr, path) ||
        !follow_links(file->target, &is_descriptor)) {
        return false;
    }
    if (!exists || (S_ISREG(about.st_mode) && !is_descriptor && !is_mount_point(path))) {
        return open_temporary(file);
    }
    file->truncates = S_ISREG(about.st_mode);
    file->fd = open(path, O_WRONLY | O_NOCTTY | O_CLOEXEC);
    return file->fd >= 0;
}

/* Returns false also if it cannot tell: before Linux 5.8, or if a seccomp filter refuses statx. */
static bool is_mount_point(const char *path)
{
    struct statx about;
    return statx(AT_FDCWD, path, 0, 0, &about) == 0 &&
           (about.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

/* Follows the symbolic links of `path`, in place. Unlike realpath(), it also follows a link whose
 * target does not exist yet. At a link in /proc, which stands for an open file and not for a name,
 * it stops and sets *out_is_descriptor. */
static bool follow_links(char *path, bool *out_is_descriptor)
{
    for (unsigned i = 0; i < LINKS_MAX; i++) {
        char link[PATH_MAX] = "";
        char buf[PATH_MAX];
        struct statfs about;
        if (readlink(path, link, sizeof link - 1) < 0) {
            return errno == EINVAL || errno == ENOENT;
        }
        const char *directory = directory_of(path, buf);
        if (statfs(directory, &about) == 0 && about.f_type == PROC_SUPER_MAGIC) {
            *out_is_descriptor = true;
            return true;
        }
        if (!path_format(path, link[0] == '/' ? nullptr : directory, link)) {
            return false;
        }
    }
    errno = ELOOP;
    return false;
}

static bool open_temporary(struct output_file *file)
{
    char buf[PATH_MAX];
    bool named = path_format(file->temporary, directory_of(file->target, buf), ".tenure-XXXXXX");
    int fd = named ? mkostemp(file->temporary, O_CLOEXEC) : -1;
    if (fd < 0) {
        file->temporary[0] = '\0';
        return false;
    }
    file->staged = fdopen(fd, "w");
    if (file->staged == nullptr) {
        (void)close(fd);
    }
    return file->staged != nullptr;
}

/* Replaces the target durably: syncs the temporary file, renames it, then syncs the directory. */
static bool replace_target(struct output_file *file)
{
    char buf[PATH_MAX];
    if (fsync(fileno(file->staged)) != 0 || rename(file->temporary, file->target) != 0) {
        return false;
    }
    file->temporary[0] = '\0';
    int fd = open(directory_of(file->target, buf), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    bool synced = fsync(fd) == 0;
    (void)close(fd);
    return synced;
}

static bool write_in_place(const struct output_file *file)
{
    if (file->truncates && ftruncate(file->fd, 0) != 0) {
        return false;
    }
    for (size_t at = 0; at < file->len;) {
        ssize_t written = write(file->fd, file->bytes + at, file->len - at);
        if (written >= 0) {
            at += (size_t)written;
        } else if (errno == EAGAIN) { /* standard output may be inherited non-blocking */
            (void)poll(&(struct pollfd){.fd = file->fd, .events = POLLOUT}, 1, -1);
        } else if (errno != EINTR) {
            return false;
        }
    }
    return fsync(file->fd) == 0 || errno == EINVAL || errno == EROFS; /* nothing to sync */
}

/* Writes "`directory`/`name`", or only `name` if `directory` is NULL, to `out`, which has PATH_MAX
 * bytes. Returns false if the path is too long. */
static bool path_format(char *out, const char *directory, const char *name)
{
    int len = snprintf(out, PATH_MAX, "%s%s%s", directory == nullptr ? "" : directory,
                       directory == nullptr ? "" : "/", name);
    if (len < 0 || len >= PATH_MAX) {
        errno = ENAMETOOLONG;
        return false;
    }
    return true;
}

/* Returns the directory part of `path`, using `buf`, which has PATH_MAX bytes. */
static const char *directory_of(const char *path, char *buf)
{
    (void)snprintf(buf, PATH_MAX, "%s", path);
    return dirname(buf);
}
