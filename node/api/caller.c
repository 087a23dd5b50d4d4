/* The program's name is read when a client connects, since the process may be dead by the time that
 * somebody asks. Its arguments are never read: they can hold secrets. */
#include "node/api/caller.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/hash.h"
#include "fsm/base/utf8.h"

/* Stores as much of a client's string as fits, up to its first character that is not printable. */
static void keep_text(char *to, size_t size, struct slice text)
{
    text.len = min_u64(text.len, size - 1);
    while (utf8_check(text) != UTF8_OK) {
        text.len--;
    }
    if (text.len > 0) {
        memcpy(to, text.base, text.len);
        to[text.len] = '\0';
    }
}

void caller_init(struct caller *caller, enum caller_kind kind, int fd)
{
    *caller = (struct caller){.kind = kind, .uid = UINT32_MAX, .gid = UINT32_MAX};
    caller->process.port = kind == CALLER_REDIS     ? "redis"
                           : kind == CALLER_NETWORK ? "network"
                                                    : "http";
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } peer = {.v6 = {0}};
    socklen_t len = sizeof peer;
    struct ucred cred;
    socklen_t cred_len = sizeof cred;
    if (getpeername(fd, &peer.any, &len) != 0) {
        return;
    }
    if (peer.any.sa_family == AF_INET) {
        (void)inet_ntop(AF_INET, &peer.v4.sin_addr, caller->address, sizeof caller->address);
    } else if (peer.any.sa_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr)) {
        (void)inet_ntop(AF_INET, &peer.v6.sin6_addr.s6_addr[12], caller->address,
                        sizeof caller->address);
    } else if (peer.any.sa_family == AF_INET6) {
        (void)inet_ntop(AF_INET6, &peer.v6.sin6_addr, caller->address, sizeof caller->address);
    } else if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &cred_len) == 0) {
        caller_set_local(caller, cred.uid, cred.pid, 0);
        return;
    }
    (void)snprintf(caller->process.address, sizeof caller->process.address,
                   strchr(caller->address, ':') != nullptr ? "[%s]:%u" : "%s:%u", caller->address,
                   (unsigned)ntohs(peer.v4.sin_port));
    caller_set_process(caller, slice_text(""), 0, 0, slice_text(""));
}

void caller_set_local(struct caller *caller, uint32_t uid, int32_t pid, uint64_t pid_namespace)
{
    (void)snprintf(caller->address, sizeof caller->address, "uid %u", uid);
    memcpy(caller->process.address, caller->address, sizeof caller->address);
    char path[32];
    char host[sizeof caller->process.host] = "";
    char program[sizeof caller->process.program] = "";
    (void)snprintf(path, sizeof path, "/proc/%d/comm", pid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd >= 0) {
        (void)!read(fd, program, sizeof program - 1);
        (void)close(fd);
    }
    program[strcspn(program, " ")] = '\0'; /* some programs put their arguments into their name */
    if (pid > 0) {                         /* otherwise the client is in another container */
        (void)gethostname(host, sizeof host);
    }
    caller_set_process(caller, slice_text(host), (uint32_t)pid, pid_namespace, slice_text(program));
}

void caller_set_process(struct caller *caller, struct slice host, uint32_t pid,
                        uint64_t pid_namespace, struct slice program)
{
    struct caller_process *process = &caller->process;
    keep_text(process->program, sizeof process->program, program);
    if (process->pid == 0) {
        keep_text(process->host, sizeof process->host, host);
        process->pid = pid;
        process->pid_namespace = pid != 0 ? pid_namespace : 0;
    }
    process->id =
        hash64(hash64(0, &process->pid, sizeof pid), process->host, strlen(process->host));
    process->id = hash64(process->id, caller->address, strlen(caller->address));
    process->id = hash64(process->id, &process->pid_namespace, sizeof pid_namespace);
    if (caller->kind == CALLER_NETWORK) {
        /* Clients in two containers that name no pid namespace may differ only in this. */
        process->id = hash64(process->id, process->program, strlen(process->program));
    }
}
