/* The names `identity`, `raft` and `lock` are those of raft/disk/disk_files.c. */
#include "node/server/preflight.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "node/config/config.h"

#define PATH_LEN (CONFIG_PATH_LEN_MAX + 16u)

int preflight_directory_error(const char *dir)
{
    struct stat about;
    if (lstat(dir, &about) != 0 && errno == ENOENT) {
        char path[PATH_LEN];
        (void)snprintf(path, sizeof path, "%s", dir);
        return faccessat(AT_FDCWD, dirname(path), W_OK | X_OK, AT_EACCESS) == 0 ? 0 : errno;
    }
    if (stat(dir, &about) != 0) {
        return errno;
    }
    if (!S_ISDIR(about.st_mode)) {
        return ENOTDIR;
    }
    return faccessat(AT_FDCWD, dir, R_OK | W_OK | X_OK, AT_EACCESS) == 0 ? 0 : errno;
}

bool preflight_is_new(const char *dir)
{
    char path[PATH_LEN];
    (void)snprintf(path, sizeof path, "%s/identity", dir);
    if (access(path, F_OK) == 0 || errno != ENOENT) {
        return false;
    }
    (void)snprintf(path, sizeof path, "%s/raft", dir);
    DIR *log = opendir(path);
    if (log == NULL) {
        return errno == ENOENT;
    }
    const struct dirent *file = readdir(log);
    while (file != NULL && file->d_name[0] == '.') {
        file = readdir(log);
    }
    bool empty = file == NULL;
    (void)closedir(log);
    return empty;
}

bool preflight_is_locked(const char *dir)
{
    if (dir[0] == '\0') {
        return false;
    }
    char path[PATH_LEN];
    (void)snprintf(path, sizeof path, "%s/lock", dir);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) {
        return false;
    }
    bool locked = flock(fd, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;
    (void)flock(fd, LOCK_UN); /* also for a child that was forked meanwhile */
    (void)close(fd);
    return locked;
}

bool preflight_is_socket(const char *path)
{
    struct stat about;
    return lstat(path, &about) == 0 && S_ISSOCK(about.st_mode);
}
