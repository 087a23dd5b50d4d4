/* The file of the API's unix socket: made without a moment in which others could connect, never by
 * following a symbolic link, replacing only a dead socket of the same user, removed only while it
 * is still ours. A missing folder is made, if its parent exists. Every call may block on the file
 * system. */
#ifndef NODE_API_API_SOCKET_H_
#define NODE_API_API_SOCKET_H_

#include "fsm/base/units.h"
#include "node/api/api.h"

#define API_SOCKET_PATH_LEN_MAX 107u /* sun_path less its NUL */
#define API_SOCKET_WHY_LEN      256u
#define API_SOCKET_LOOK_NS      (1000 * NS_PER_MS)

struct api_file_id {
    uint64_t device;
    uint64_t inode; /* 0: there is no file */
};

struct api_socket {
    int fd; /* bound and listening */
    char path[API_SOCKET_PATH_LEN_MAX + 1];
    uint32_t mode;
    int64_t gid;
    bool insecure_folder;
    bool exposed;         /* every user may replace the file */
    uint32_t folder_mode; /* with which a missing folder is made; likewise the next */
    int64_t folder_gid;
    struct api_file_id file;                  /* that we made */
    struct api_file_id seen;                  /* at the path, at the last look */
    struct api_file_id cwd;                   /* where a relative path begins */
    char why_unreachable[API_SOCKET_WHY_LEN]; /* of the last api_socket_restore(), or "" */
};

/* STATUS_INVALID for a path that can't be used, STATUS_IN_USE when somebody answers there,
 * STATUS_IO; a sentence in out_why. Nothing is left behind on failure. */
NODISCARD enum status api_socket_bind(const struct api_config *config,
                                      struct api_socket *out_socket, char *out_why);

/* What api_socket_bind() would refuse, without changing a file. */
NODISCARD enum status api_socket_check(const struct api_config *config, char *out_why);

/* To be called every API_SOCKET_LOOK_NS. Where the path no longer leads to our socket, it binds a
 * new one there; a missing folder gets the mode and group that it had. True: `fd` is the new
 * socket's, and the old descriptor is the caller's. `log` may be NULL. */
bool api_socket_restore(struct api_socket *socket, struct log *log);

/* Remove the file if it is the one we made; the descriptor is the caller's. */
void api_socket_unlink(const struct api_socket *socket);

#endif
