/* The directory is opened once, and the socket file is examined and removed relative to that
 * descriptor, so that no other process can swap the directory in between. The file never has wider
 * permissions than its mode, and has that mode before any client can connect. */
#include "node/api/port/api_socket.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "node/api/port/listener.h"

/* The permissions of a directory that is created for the socket. They can be this open because the
 * socket file's own mode controls access. */
#define DIRECTORY_MODE 0755u

struct place {
    int directory; /* O_PATH descriptor of the socket's directory; -1 if not open */
    char directory_path[API_SOCKET_PATH_LEN_MAX + 1];
    struct stat about; /* fstat() of the socket's directory */
    const char *name;
};

static bool is_lost(struct api_socket *socket);
static enum status rebind(struct api_socket *socket, char *out_why);
static enum status prepare_socket(const struct api_socket_config *config,
                                  struct api_socket *out_socket, char *out_why);
static enum status split_path(const char *path, struct place *out_place, char *out_why);
static bool is_missing(const char *path);
static enum status check_parent(const struct place *place, char *out_why);
static enum status make_directory(const struct api_socket *socket, const struct place *place,
                                  char *out_why);
static enum status open_directory(const struct api_socket *socket, struct place *place,
                                  char *out_why);
static bool is_exposed(const struct place *place);
static bool is_mount_point(const struct place *place);
static enum status check_place(const char *path, const struct place *place, bool clear,
                               char *out_why);
static enum status check_group(const struct api_socket *own, const struct place *place,
                               char *out_why);
static enum status probe(const char *path, char *out_why);
static enum status bind_and_listen(struct api_socket *own, const struct place *place,
                                   char *out_why);
static int bind_with_mode(int fd, const struct api_socket *socket);
static bool set_access(const struct api_socket *socket, const struct place *place);
static bool set_mode(const struct place *place, mode_t mode);
static struct api_file_id file_id(int directory, const char *name);
static bool same_file(struct api_file_id a, struct api_file_id b);
static bool address_of(const char *path, struct sockaddr_un *out_address);
static enum status refuse_socket_path(char *out_why, enum status status, const char *path,
                                      const char *why);
static enum status refuse_directory(const struct place *place, char *out_why);

enum status api_socket_bind(const struct api_socket_config *config, struct api_socket *out_socket,
                            char *out_why)
{
    struct api_socket socket;
    enum status st = prepare_socket(config, &socket, out_why);
    if (st == STATUS_OK) {
        st = rebind(&socket, out_why);
    }
    if (st == STATUS_OK) {
        *out_socket = socket;
    }
    return st;
}

enum status api_socket_check(const struct api_socket_config *config, char *out_why)
{
    struct api_socket socket;
    struct place place = {.directory = -1};
    enum status st = prepare_socket(config, &socket, out_why);
    if (st == STATUS_OK) {
        st = split_path(socket.path, &place, out_why);
    }
    if (st == STATUS_OK) {
        st = is_missing(place.directory_path) ? check_parent(&place, out_why)
                                              : open_directory(&socket, &place, out_why);
    }
    if (st == STATUS_OK && place.directory >= 0 &&
        faccessat(AT_FDCWD, place.directory_path, W_OK | X_OK, AT_EACCESS) != 0) {
        bool group_may = errno == EACCES && (place.about.st_mode & S_IWGRP) != 0;
        st = refuse_socket_path(out_why, group_may ? STATUS_DENIED : STATUS_IO, socket.path,
                                strerror(errno));
    }
    if (st == STATUS_OK) {
        st = check_group(&socket, &place, out_why);
    }
    if (place.directory < 0) {
        return st;
    }
    if (st == STATUS_OK) {
        st = check_place(socket.path, &place, false, out_why);
    }
    (void)close(place.directory);
    return st;
}

bool api_socket_restore(struct api_socket *socket, struct log *log)
{
    if (!is_lost(socket)) {
        if (socket->seen.inode == socket->file.inode) {
            socket->why_unreachable[0] = '\0'; /* it may have been moved back */
        }
        return false;
    }
    char why[API_SOCKET_WHY_LEN] = "";
    bool restored = rebind(socket, why) == STATUS_OK;
    if (log != nullptr && restored) {
        LOG_EVENT(log, LOG_LEVEL_WARN, "socket_restored", log_text("socket", socket->path));
    } else if (log != nullptr && strcmp(why, socket->why_unreachable) != 0) {
        LOG_EVENT(log, LOG_LEVEL_ERROR, "socket_lost", log_text("why", why));
    }
    memcpy(socket->why_unreachable, why, sizeof why);
    return restored;
}

/* Returns true if the socket's file was removed or replaced, and the previous call found the path
 * in the same state. Waiting for a second check lets an `rm -r` finish, and lets another node that
 * has bound the path start listening. */
static bool is_lost(struct api_socket *socket)
{
    if (socket->path[0] != '/' && !same_file(file_id(AT_FDCWD, "."), socket->cwd)) {
        return false; /* the program that embeds the node has changed its directory */
    }
    struct api_file_id before = socket->seen;
    socket->seen = file_id(AT_FDCWD, socket->path);
    return !same_file(socket->seen, socket->file) && same_file(socket->seen, before);
}

/* Binds a new listening socket at socket->path, and creates the directory if it is missing. A
 * failure leaves *socket unchanged. */
static enum status rebind(struct api_socket *socket, char *out_why)
{
    struct place place;
    enum status st = split_path(socket->path, &place, out_why);
    if (st != STATUS_OK) {
        return st;
    }
    bool missing = is_missing(place.directory_path);
    if (missing) {
        st = make_directory(socket, &place, out_why);
    }
    if (st == STATUS_OK) {
        st = open_directory(socket, &place, out_why);
    }
    if (st == STATUS_OK) {
        st = check_place(socket->path, &place, true, out_why);
    }
    if (st == STATUS_OK) {
        st = bind_and_listen(socket, &place, out_why);
    }
    if (place.directory >= 0) {
        (void)close(place.directory);
    }
    if (st != STATUS_OK && missing) {
        (void)rmdir(place.directory_path);
    }
    return st;
}

void api_socket_unlink(const struct api_socket *socket)
{
    struct place place;
    char why[API_SOCKET_WHY_LEN];
    if (split_path(socket->path, &place, why) != STATUS_OK ||
        open_directory(socket, &place, why) != STATUS_OK) {
        return;
    }
    if (same_file(file_id(place.directory, place.name), socket->file)) {
        (void)unlinkat(place.directory, place.name, 0);
    }
    (void)close(place.directory);
}

static enum status prepare_socket(const struct api_socket_config *config,
                                  struct api_socket *out_socket, char *out_why)
{
    size_t len = strlen(config->path);
    if (len == 0 || len > API_SOCKET_PATH_LEN_MAX) {
        (void)snprintf(out_why, API_SOCKET_WHY_LEN,
                       "%.60s%s: the path of a unix socket must have 1..%u bytes, this has %zu",
                       config->path, len > 60 ? "..." : "", API_SOCKET_PATH_LEN_MAX, len);
        return STATUS_INVALID;
    }
    *out_socket = (struct api_socket){
        .fd = -1,
        .mode = config->mode,
        .gid = config->gid,
        .insecure_directory = config->insecure_directory,
        .directory_mode = DIRECTORY_MODE,
        .directory_gid = -1,
        .cwd = file_id(AT_FDCWD, "."),
    };
    memcpy(out_socket->path, config->path, len + 1);
    return STATUS_OK;
}

static enum status split_path(const char *path, struct place *out_place, char *out_why)
{
    const char *slash = strrchr(path, '/');
    const char *name = slash != nullptr ? slash + 1 : path;
    if (name[0] == '\0' || strcmp(name, ".") == 0 || strcmp(name, "..") == 0) {
        return refuse_socket_path(out_why, STATUS_INVALID, path, "has no file name");
    }
    *out_place = (struct place){.directory = -1, .directory_path = ".", .name = name};
    if (slash != nullptr) {
        memcpy(out_place->directory_path, path, slash == path ? 1 : (size_t)(slash - path));
    }
    return STATUS_OK;
}

/* Returns true if nothing exists at `path`. A dangling symlink counts as existing, so that nothing
 * is created through it. */
static bool is_missing(const char *path)
{
    struct stat about;
    return lstat(path, &about) != 0 && errno == ENOENT;
}

/* Returns OK if this process has permission to create the socket's missing directory. */
static enum status check_parent(const struct place *place, char *out_why)
{
    char path[sizeof place->directory_path];
    memcpy(path, place->directory_path, sizeof path);
    return faccessat(AT_FDCWD, dirname(path), W_OK | X_OK, AT_EACCESS) == 0
               ? STATUS_OK
               : refuse_directory(place, out_why);
}

static enum status make_directory(const struct api_socket *socket, const struct place *place,
                                  char *out_why)
{
    const char *path = place->directory_path;
    mode_t mode = (mode_t)socket->directory_mode;
    if (mkdir(path, mode & ~(mode_t)S_IRWXG) != 0) {
        return errno == EEXIST ? STATUS_OK : refuse_directory(place, out_why);
    }
    if (socket->directory_gid >= 0 && lchown(path, (uid_t)-1, (gid_t)socket->directory_gid) != 0) {
        mode = (mode & ~(mode_t)S_IRWXG) | (mode & S_IRWXO) << 3; /* meant for another group */
    }
    /* Set the mode regardless of the umask. O_NOFOLLOW guards against a link put there
     * meanwhile. */
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0) {
        (void)fchmod(fd, mode);
        (void)close(fd);
    }
    return STATUS_OK;
}

/* Opens the socket's directory. Refuses one in which any user may replace files, unless the
 * configuration allows that or it is a mount point. A world-writable mount point is a volume made
 * for sharing, like a Kubernetes emptyDir, and only processes that were given the mount can reach
 * it. */
static enum status open_directory(const struct api_socket *socket, struct place *place,
                                  char *out_why)
{
    enum status st = STATUS_OK;
    place->directory = open(place->directory_path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (place->directory < 0 || fstat(place->directory, &place->about) != 0) {
        st = refuse_socket_path(out_why, STATUS_IO, place->directory_path, strerror(errno));
    } else if (is_exposed(place) && !socket->insecure_directory && !is_mount_point(place)) {
        st = refuse_socket_path(
            out_why, STATUS_INVALID, place->directory_path,
            "any user may replace files in this folder; choose another one, chmod +t it, "
            "or allow it with --insecure-socket-folder");
    }
    if (st != STATUS_OK && place->directory >= 0) {
        (void)close(place->directory);
        place->directory = -1;
    }
    return st;
}

static bool is_exposed(const struct place *place)
{
    return (place->about.st_mode & S_IWOTH) != 0 && (place->about.st_mode & S_ISVTX) == 0;
}

/* Returns true if the socket's directory is a mount point. Before Linux 5.8 it can only compare
 * device numbers, which misses a bind mount within one file system. */
static bool is_mount_point(const struct place *place)
{
    struct statx about;
    if (statx(place->directory, "", AT_EMPTY_PATH, 0, &about) == 0 &&
        (about.stx_attributes_mask & STATX_ATTR_MOUNT_ROOT) != 0) {
        return (about.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
    }
    struct api_file_id parent = file_id(place->directory, "..");
    return parent.inode != 0 && parent.device != place->about.st_dev;
}

/* Returns OK if the path is free, or holds a socket of this user on which no process listens. With
 * `clear`, removes such a stale socket. Without it, returns STATUS_IN_USE for every socket that may
 * have a listener, since that process may remove it before the start. */
static enum status check_place(const char *path, const struct place *place, bool clear,
                               char *out_why)
{
    struct stat about;
    if (fstatat(place->directory, place->name, &about, AT_SYMLINK_NOFOLLOW) != 0) {
        return errno == ENOENT ? STATUS_OK
                               : refuse_socket_path(out_why, STATUS_IO, path, strerror(errno));
    }
    if (S_ISLNK(about.st_mode)) {
        return refuse_socket_path(out_why, STATUS_INVALID, path,
                                  "is a symbolic link; links are not followed");
    }
    if (!S_ISSOCK(about.st_mode)) {
        return refuse_socket_path(out_why, STATUS_INVALID, path, "exists and is not a socket");
    }
    if (about.st_uid != geteuid()) {
        bool is_in_use = !clear && probe(path, out_why) != STATUS_OK;
        return refuse_socket_path(out_why, is_in_use ? STATUS_IN_USE : STATUS_INVALID, path,
                                  "is the socket of another user");
    }
    enum status st = probe(path, out_why);
    if (!clear) {
        return st == STATUS_OK ? st : STATUS_IN_USE;
    }
    if (st != STATUS_OK) {
        return st;
    }
    if (!same_file(file_id(place->directory, place->name),
                   (struct api_file_id){about.st_dev, about.st_ino})) {
        return refuse_socket_path(out_why, STATUS_IN_USE, path,
                                  "changed while it was being checked; try again");
    }
    if (unlinkat(place->directory, place->name, 0) != 0) {
        return refuse_socket_path(out_why, STATUS_IO, path, strerror(errno));
    }
    return STATUS_OK;
}

/* Checks that this process may give the socket to the configured group. It tries fchown() on an
 * unbound socket, which follows the same rules and creates no file. */
static enum status check_group(const struct api_socket *own, const struct place *place,
                               char *out_why)
{
    gid_t gid = (gid_t)own->gid;
    bool inherited = (place->about.st_mode & S_ISGID) != 0 && place->about.st_gid == gid;
    if (own->gid < 0 || inherited || gid == getegid() || group_member(gid) != 0) {
        return STATUS_OK;
    }
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return refuse_socket_path(out_why, STATUS_IO, own->path, strerror(errno));
    }
    bool refused = fchown(fd, (uid_t)-1, gid) != 0 && (errno == EPERM || errno == EINVAL);
    (void)close(fd);
    return refused ? refuse_socket_path(
                         out_why, STATUS_DENIED, own->path,
                         "cannot be given to socket_group: make the node's user a member of it")
                   : STATUS_OK;
}

/* Tries to connect to the socket at `path`, and returns OK if no process listens there. The attempt
 * is non-blocking, since a full backlog would make connect() wait. */
static enum status probe(const char *path, char *out_why)
{
    struct sockaddr_un address;
    CHECK(address_of(path, &address));
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return refuse_socket_path(out_why, STATUS_IO, path, strerror(errno));
    }
    int st = connect(fd, (const struct sockaddr *)&address, sizeof address);
    int error = st == 0 ? 0 : errno;
    (void)close(fd);
    if (error == ECONNREFUSED) {
        return STATUS_OK;
    }
    if (error == 0 || error == EAGAIN || error == EPROTOTYPE) {
        return refuse_socket_path(out_why, STATUS_IN_USE, path, "another process listens there");
    }
    return refuse_socket_path(out_why, STATUS_IO, path, strerror(error));
}

static enum status bind_and_listen(struct api_socket *own, const struct place *place, char *out_why)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return refuse_socket_path(out_why, STATUS_IO, own->path, strerror(errno));
    }
    if (bind_with_mode(fd, own) != 0) {
        enum status st = errno == EADDRINUSE ? STATUS_IN_USE : STATUS_IO;
        (void)refuse_socket_path(out_why, st, own->path, strerror(errno));
        (void)close(fd);
        return st;
    }
    struct stat about = {0};
    bool known = fstatat(place->directory, place->name, &about, AT_SYMLINK_NOFOLLOW) == 0 &&
                 S_ISSOCK(about.st_mode);
    if (!known || !set_access(own, place) || listen(fd, LISTENER_BACKLOG) != 0) {
        (void)refuse_socket_path(out_why, STATUS_IO, own->path, strerror(errno));
        if (known) {
            (void)unlinkat(place->directory, place->name, 0);
        }
        (void)close(fd);
        return STATUS_IO;
    }
    own->fd = fd;
    own->file = (struct api_file_id){about.st_dev, about.st_ino};
    own->seen = own->file;
    own->exposed = is_exposed(place);
    own->directory_mode = place->about.st_mode & 07777;
    own->directory_gid = place->about.st_gid;
    return STATUS_OK;
}

/* Binds `fd` to the socket's path; the new file gets socket->mode less the umask. The umask is not
 * changed, because other threads create files too. */
static int bind_with_mode(int fd, const struct api_socket *socket)
{
    struct sockaddr_un address;
    CHECK(address_of(socket->path, &address));
    return fchmod(fd, (mode_t)socket->mode) != 0
               ? -1
               : bind(fd, (const struct sockaddr *)&address, sizeof address);
}

/* Sets the socket file's group and mode, and returns true on success. It runs before listen(), so
 * no client can connect yet. */
static bool set_access(const struct api_socket *socket, const struct place *place)
{
    if (socket->gid >= 0 && fchownat(place->directory, place->name, (uid_t)-1, (gid_t)socket->gid,
                                     AT_SYMLINK_NOFOLLOW) != 0) {
        return false;
    }
    struct stat about;
    return fstatat(place->directory, place->name, &about, AT_SYMLINK_NOFOLLOW) == 0 &&
           ((about.st_mode & 07777) == socket->mode || set_mode(place, (mode_t)socket->mode));
}

/* Sets the socket file's mode without following a link. It uses fchmodat() only if the way through
 * /proc fails: since glibc 2.39 that function calls fchmodat2, which an older seccomp filter, such
 * as that of systemd 247, answers with EPERM or by killing the process. */
static bool set_mode(const struct place *place, mode_t mode)
{
    int fd = openat(place->directory, place->name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    char path[32];
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    struct stat about;
    bool done = fstat(fd, &about) == 0 && S_ISSOCK(about.st_mode) && chmod(path, mode) == 0;
    (void)close(fd);
    return done || fchmodat(place->directory, place->name, mode, AT_SYMLINK_NOFOLLOW) == 0;
}

static struct api_file_id file_id(int directory, const char *name)
{
    struct stat about;
    return fstatat(directory, name, &about, AT_SYMLINK_NOFOLLOW) == 0
               ? (struct api_file_id){about.st_dev, about.st_ino}
               : (struct api_file_id){0};
}

static bool same_file(struct api_file_id a, struct api_file_id b)
{
    return a.device == b.device && a.inode == b.inode;
}

static bool address_of(const char *path, struct sockaddr_un *out_address)
{
    size_t len = strlen(path);
    *out_address = (struct sockaddr_un){.sun_family = AF_UNIX};
    if (len >= sizeof out_address->sun_path) {
        return false;
    }
    memcpy(out_address->sun_path, path, len + 1);
    return true;
}

static enum status refuse_socket_path(char *out_why, enum status status, const char *path,
                                      const char *why)
{
    (void)snprintf(out_why, API_SOCKET_WHY_LEN, "%s: %s", path, why);
    return status;
}

/* Reports that the socket's missing directory cannot be created: writes a message with errno to
 * `out_why`, and returns STATUS_IO. */
static enum status refuse_directory(const struct place *place, char *out_why)
{
    (void)snprintf(out_why, API_SOCKET_WHY_LEN,
                   "%s: %s; create this folder for the socket, or choose another with --socket",
                   place->directory_path, strerror(errno));
    return STATUS_IO;
}
