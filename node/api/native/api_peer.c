/* SO_PEERCRED reports ids as this process's user namespace maps them, but the kernel's permission
 * checks compare the real users. So to tell this node's own user from an unmapped one, we ask the
 * kernel whether we may signal the client. See user_namespaces(7), "Unmapped user and group
 * IDs". */
#include "node/api/native/api_peer.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "client/rpc/base/time_namespace.h"

#define OVERFLOW_UID_DEFAULT 65534u

#ifndef SO_PEERPIDFD

/* The socket option that returns a pidfd of the connected process. It exists since Linux 6.5, and
 * older system headers lack it. */
#define SO_PEERPIDFD 77

#endif

static uint64_t sum_column(const char *path, unsigned column, uint64_t if_missing);
static bool is_own_user(int fd, pid_t pid, const char *path);

uint32_t api_peer_overflow_uid(void)
{
    bool has_namespaces =
        access("/proc/self/ns/user", F_OK) == 0 || access("/proc/self", F_OK) != 0;
    if (sum_column("/proc/self/uid_map", 2, has_namespaces ? 0 : UINT32_MAX) >= UINT32_MAX) {
        return API_PEER_UID_UNKNOWN;
    }
    return (uint32_t)sum_column("/proc/sys/kernel/overflowuid", 0, OVERFLOW_UID_DEFAULT);
}

bool api_peer_read(int fd, const char *path, uint32_t overflow_uid, struct api_peer *out_peer)
{
    struct ucred cred;
    socklen_t len = sizeof cred;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &len) != 0) {
        return false;
    }
    *out_peer = (struct api_peer){.uid = cred.uid, .gid = cred.gid, .pid = cred.pid};
    char process[16];
    (void)snprintf(process, sizeof process, "%d", (int)cred.pid);
    out_peer->own_offset_ns = time_namespace_offset_ns("self");
    out_peer->clock_lead_ns = time_namespace_offset_ns(process) - out_peer->own_offset_ns;
    if (cred.uid == overflow_uid && !(cred.uid == geteuid() && is_own_user(fd, cred.pid, path))) {
        out_peer->uid = API_PEER_UID_UNKNOWN;
    }
    return true;
}

/* Returns the sum of one column, counted from 0, of a file with lines of numbers, or `if_missing`
 * if the file cannot be opened. */
static uint64_t sum_column(const char *path, unsigned column, uint64_t if_missing)
{
    FILE *file = fopen(path, "re");
    if (file == nullptr) {
        return if_missing;
    }
    uint64_t sum = 0;
    char line[64];
    while (fgets(line, sizeof line, file) != nullptr) {
        char *at = line;
        for (unsigned i = 0; i < column; i++) {
            (void)strtoull(at, &at, 10);
        }
        sum += strtoull(at, nullptr, 10);
    }
    (void)fclose(file);
    return sum;
}

/* Returns true if the client on `fd` runs as this process's user. The test is signal 0, which
 * checks permission and sends nothing. It uses a pidfd, which names exactly the process that
 * connected, or the pid on older kernels. A client in an invisible PID namespace has neither, and
 * counts as this user if the socket's mode admits no other. */
static bool is_own_user(int fd, pid_t pid, const char *path)
{
    if (pid <= 0) {
        struct stat about;
        return lstat(path, &about) == 0 && (about.st_mode & (S_IWGRP | S_IWOTH)) == 0;
    }
    int pidfd = -1;
    socklen_t len = sizeof pidfd;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERPIDFD, &pidfd, &len) != 0) {
        return errno == ENOPROTOOPT && kill(pid, 0) == 0;
    }
    bool own = syscall(SYS_pidfd_send_signal, pidfd, 0, nullptr, 0) == 0;
    (void)close(pidfd);
    return own;
}
