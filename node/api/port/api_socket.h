/* Creates, restores and removes the file of a listening unix socket. The file has its permissions
 * before any client can connect. A symbolic link at the path is never followed. An existing file is
 * replaced only if it is a socket of the same user on which no process listens, and the file is
 * removed only if it is still the one that this process created. A missing directory is created if
 * its parent exists. Every function may block on the file system. */
#ifndef NODE_API_PORT_API_SOCKET_H_
#define NODE_API_PORT_API_SOCKET_H_

#include "fsm/base/status.h"
#include "fsm/base/units.h"
#include "node/log/log.h"

/* The longest path of a unix socket: the size of sockaddr_un.sun_path without its NUL. */
#define API_SOCKET_PATH_LEN_MAX 107u

#define API_SOCKET_WHY_LEN 256u
#define API_SOCKET_LOOK_NS (1000 * NS_PER_MS)

struct api_socket_config {
    const char *path;        /* path of the unix socket, at most 107 bytes */
    uint32_t mode;           /* permissions of the socket file; 0600 by default */
    int64_t gid;             /* group of the socket file; -1: the group of this process */
    bool insecure_directory; /* allow a socket directory that every user can write to */
};

struct api_file_id {
    uint64_t device;
    uint64_t inode; /* the file's inode number; 0 if there is no file */
};

struct api_socket {
    int fd; /* the socket, bound and listening */
    char path[API_SOCKET_PATH_LEN_MAX + 1];
    uint32_t mode;
    int64_t gid;
    bool insecure_directory;
    bool exposed; /* the directory lets every user replace the socket file */

    /* The permissions with which the socket's directory is created if it is missing. */
    uint32_t directory_mode;

    int64_t directory_gid;
    struct api_file_id file; /* the socket file that this process created */

    /* The file that the last periodic check found at the socket's path. It differs from the file
     * that this process created if that was removed or replaced. */
    struct api_file_id seen;

    struct api_file_id cwd; /* the working directory against which `path` was first resolved */

    /* Why the socket file, after it was lost, could not be created again; empty if clients can
     * reach the socket. */
    char why_unreachable[API_SOCKET_WHY_LEN];
};

/* Creates the socket file and listens on it. Returns STATUS_INVALID if the path cannot be used,
 * STATUS_IN_USE if another process listens there, or STATUS_IO, each with a message in `out_why`. A
 * failure leaves no file behind. */
[[nodiscard]] enum status api_socket_bind(const struct api_socket_config *config,
                                          struct api_socket *out_socket, char *out_why);

/* Reports the errors that api_socket_bind() would report, without changing any file. Returns
 * STATUS_IN_USE only if nothing else is wrong. Returns STATUS_DENIED in place of STATUS_IO if only
 * a process with another group could write to the directory, or give the socket its group. */
[[nodiscard]] enum status api_socket_check(const struct api_socket_config *config, char *out_why);

/* Checks that the path still leads to this socket, and binds a new socket there if it does not.
 * Call it every API_SOCKET_LOOK_NS. A missing directory is created with its former mode and group.
 * Returns true if `socket->fd` is a new socket; the caller must then close the old descriptor.
 * `log` may be NULL. */
bool api_socket_restore(struct api_socket *socket, struct log *log);

/* Removes the socket file if it is still the one that this process created. The caller closes the
 * descriptor. */
void api_socket_unlink(const struct api_socket *socket);

#endif
