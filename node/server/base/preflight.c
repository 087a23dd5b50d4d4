/* The names `identity`, `raft` and `lock` are those of raft/disk/disk_files.c. */
#include "node/server/base/preflight.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "node/os/nonlocal_bind.h"

#define PATH_LEN     (CONFIG_PATH_LEN_MAX + 16u)
#define RESOLVED_LEN (PATH_MAX + PATH_LEN)
#define USER_LEN     33u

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

/* Writes the user's name, or its number if /etc/passwd lacks it. chown accepts both. getpwuid() in
 * a static program may need modules that it cannot load. */
static void format_user(uid_t uid, char out_name[USER_LEN])
{
    (void)snprintf(out_name, USER_LEN, "%u", (unsigned)uid);
    FILE *file = fopen("/etc/passwd", "re");
    if (file == nullptr) {
        return;
    }
    struct passwd user;
    struct passwd *found = nullptr;
    char text[1024];
    while (fgetpwent_r(file, &user, text, sizeof text, &found) == 0) {
        if (user.pw_uid == uid && strlen(user.pw_name) < USER_LEN) {
            (void)snprintf(out_name, USER_LEN, "%.32s", user.pw_name);
            break;
        }
    }
    (void)fclose(file);
}

/* As preflight_find_foreign_file(), for the entries of `dir`/`below`. `below` is empty, or ends
 * with a slash. */
static bool find_foreign_entry(const char *dir, const char *below,
                               char out_advice[LOG_VALUE_LEN_MAX])
{
    char path[PATH_LEN];
    (void)snprintf(path, sizeof path, "%s/%s", dir, below);
    DIR *entries = opendir(path);
    if (entries == nullptr) {
        return false;
    }
    bool is_found = false;
    const struct dirent *entry = nullptr;
    while (!is_found && (entry = readdir(entries)) != nullptr) {
        const char *name = entry->d_name;
        struct stat about;
        is_found = name[0] != '.' && strcmp(name, "lost+found") != 0 &&
                   fstatat(dirfd(entries), name, &about, 0) == 0 && about.st_uid != geteuid() &&
                   faccessat(dirfd(entries), name, R_OK | W_OK, AT_EACCESS) != 0;
        if (is_found) {
            char owner[USER_LEN];
            char self[USER_LEN];
            format_user(about.st_uid, owner);
            format_user(geteuid(), self);
            (void)snprintf(out_advice, LOG_VALUE_LEN_MAX,
                           "%s%.64s belongs to user %s, but the node runs as %s. If a start by "
                           "that other user left it, run `chown -R %s` on the data directory",
                           below, name, owner, self, self);
        }
    }
    (void)closedir(entries);
    return is_found;
}

bool preflight_find_foreign_file(const char *dir, char out_advice[LOG_VALUE_LEN_MAX])
{
    return dir[0] != '\0' && (find_foreign_entry(dir, "raft/", out_advice) ||
                              find_foreign_entry(dir, "", out_advice));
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
    if (log == nullptr) {
        return errno == ENOENT;
    }
    const struct dirent *file = readdir(log);
    while (file != nullptr && file->d_name[0] == '.') {
        file = readdir(log);
    }
    bool empty = file == nullptr;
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

/* Normalizes a path that need not exist: resolves the part that exists, and appends the remaining
 * names. The result ends with a slash, so that a prefix of it is a directory above it. */
static void resolve_path(const char *path, char out_path[RESOLVED_LEN])
{
    char existing[PATH_LEN];
    (void)snprintf(existing, sizeof existing, "%s%s", path[0] == '/' ? "/" : "./", path);
    char names[PATH_LEN];
    memcpy(names, existing, sizeof names);
    char *cut = nullptr;
    while (realpath(existing, out_path) == nullptr) {
        cut = strrchr(existing, '/');
        if (cut == nullptr) {
            out_path[0] = '\0';
            break;
        }
        *cut = '\0';
    }
    char *end = out_path + strlen(out_path);
    end -= end > out_path && end[-1] == '/' ? 1 : 0;
    char *rest = names + strlen(existing);
    for (const char *name = strsep(&rest, "/"); name != nullptr; name = strsep(&rest, "/")) {
        if (name[0] != '\0' && strcmp(name, ".") != 0) {
            end = stpcpy(stpcpy(end, "/"), name);
        }
    }
    (void)stpcpy(end, "/");
}

/* Returns true if `other_path` equals `socket_path` or lies below it, so that both cannot exist. */
static bool is_blocked_by_socket(const char *socket_path, const char *other_path)
{
    if (socket_path[0] == '\0' || other_path[0] == '\0') {
        return false;
    }
    char socket[RESOLVED_LEN];
    char other[RESOLVED_LEN];
    resolve_path(socket_path, socket);
    resolve_path(other_path, other);
    return strncmp(other, socket, strlen(socket)) == 0;
}

static const char *path_error(const struct config *config)
{
    struct address address;
    bool redis_is_port = address_parse(slice_text(config->redis), &address) == STATUS_OK;
    const char *redis = redis_is_port ? "" : config->redis;
    if (access(config->data, F_OK) != 0 && errno == ENAMETOOLONG) {
        return "a name in the path of data is too long for the file system";
    }
    if (is_blocked_by_socket(config->socket, redis) ||
        is_blocked_by_socket(redis, config->socket)) {
        return "socket and redis need paths of their own";
    }
    if (is_blocked_by_socket(config->socket, config->data) ||
        is_blocked_by_socket(redis, config->data)) {
        return "a socket cannot have the path of data";
    }
    return nullptr;
}

bool preflight_check_config(const struct config *config, struct log *log)
{
    const char *why = path_error(config);
    if (why != nullptr) {
        LOG_EVENT(log, LOG_LEVEL_ERROR, "path_refused", log_text("why", why));
        return false;
    }
    struct preflight_option missing[PREFLIGHT_ADDRESSES_MAX];
    unsigned count = preflight_missing_addresses(config, missing);
    for (unsigned i = 0; i < count; i++) {
        LOG_EVENT(log, LOG_LEVEL_WARN, "address_not_up",
                  log_text(missing[i].name, missing[i].value),
                  log_text("why", "this host does not have that address; the node is "
                                  "reachable there once it does"));
    }
    return true;
}

unsigned preflight_missing_addresses(const struct config *config,
                                     struct preflight_option out_missing[PREFLIGHT_ADDRESSES_MAX])
{
    const struct preflight_option options[PREFLIGHT_ADDRESSES_MAX] = {{"listen", config->listen},
                                                                      {"http", config->http},
                                                                      {"redis", config->redis},
                                                                      {"api", config->api}};
    unsigned count = 0;
    for (unsigned i = 0; i < PREFLIGHT_ADDRESSES_MAX; i++) {
        struct address address;
        if (address_parse(slice_text(options[i].value), &address) == STATUS_OK &&
            nonlocal_bind_is_needed(&address)) {
            out_missing[count++] = options[i];
        }
    }
    return count;
}
