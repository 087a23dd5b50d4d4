/* The answers come from the kernel, not from the node, which may be stuck, or listen at another
 * socket than the configuration now names. */
#include "node/server/running_node.h"

#include <dirent.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "node/os/address.h"

#define PROC_PATH_LEN 64u
#define PROC_LINE_LEN 512u

/* The columns of a row of /proc/net/tcp and its like. */
#define COLUMN_ADDRESS 1u
#define COLUMN_STATE   3u
#define COLUMN_INODE   9u
#define STATE_LISTEN   "0A"

/* The sockets of one protocol that overlap the wanted address. */
struct overlaps {
    bool own;       /* one is the node's */
    bool own_exact; /* the node has the very address, so no other socket is in its way */
    bool foreign;
};

static pid_t find_pid(const char *dir);
static bool has_open(pid_t pid, const struct stat *file);
static enum listener_owner find_socket_owner(pid_t pid, const char *path);
static bool is_of_other_user(pid_t pid, const char *path);
static enum listener_owner find_port_owner(pid_t pid, const struct address *wanted, bool has_udp);
static bool scan_table(pid_t pid, const char *protocol, bool v6, const struct address *wanted,
                       struct overlaps *overlaps);
static bool parse_proc_address(const char *text, bool v6, struct address *out_address);

enum listener_owner running_node_find_owner(const char *dir, const char *address, bool has_udp)
{
    pid_t pid = find_pid(dir);
    if (pid == 0) {
        return LISTENER_OWNER_UNKNOWN;
    }
    struct address port;
    return address_parse(slice_text(address), &port) == STATUS_OK
               ? find_port_owner(pid, &port, has_udp)
               : find_socket_owner(pid, address);
}

bool running_node_may_have_more_groups(const char *dir)
{
    static const char label[] = "Groups:";
    char path[PROC_PATH_LEN];
    (void)snprintf(path, sizeof path, "/proc/%d/status", (int)find_pid(dir));
    FILE *status = fopen(path, "re"); /* no process has the pid 0 */
    if (status == nullptr) {
        return true;
    }
    char *line = nullptr;
    size_t size = 0;
    bool has_more = false;
    while (getline(&line, &size, status) > 0) {
        char *rest =
            strncmp(line, label, sizeof label - 1) == 0 ? line + sizeof label - 1 : nullptr;
        for (const char *word; (word = strsep(&rest, " \t\n")) != nullptr;) {
            gid_t gid = (gid_t)strtoul(word, nullptr, 10);
            has_more = has_more || (word[0] != '\0' && gid != getegid() && group_member(gid) == 0);
        }
    }
    free(line);
    (void)fclose(status);
    return has_more;
}

/* Returns the pid in the directory's lock file, or 0 unless that process is seen to have the file
 * open. A node in a container writes a pid that means another process here. */
static pid_t find_pid(const char *dir)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/lock", dir);
    FILE *lock = fopen(path, "re");
    if (lock == nullptr) {
        return 0;
    }
    char line[PROC_LINE_LEN];
    struct stat about;
    bool is_read = fgets(line, sizeof line, lock) != nullptr && fstat(fileno(lock), &about) == 0;
    (void)fclose(lock);
    pid_t pid = is_read ? (pid_t)strtol(line, nullptr, 10) : 0;
    return pid > 0 && has_open(pid, &about) ? pid : 0;
}

/* Returns true if the process has this file open. A device of 0 stands for that of sockets. */
static bool has_open(pid_t pid, const struct stat *file)
{
    char path[PROC_PATH_LEN];
    (void)snprintf(path, sizeof path, "/proc/%d/fd", (int)pid);
    DIR *descriptors = opendir(path);
    if (descriptors == nullptr) {
        return false;
    }
    bool found = false;
    for (const struct dirent *entry = readdir(descriptors); entry != nullptr && !found;
         entry = readdir(descriptors)) {
        struct stat about;
        found = fstatat(dirfd(descriptors), entry->d_name, &about, 0) == 0 &&
                about.st_ino == file->st_ino &&
                (file->st_dev == 0 ? S_ISSOCK(about.st_mode) : about.st_dev == file->st_dev);
    }
    (void)closedir(descriptors);
    return found;
}

static enum listener_owner find_socket_owner(pid_t pid, const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return LISTENER_OWNER_UNKNOWN;
    }
    struct ucred peer;
    socklen_t len = sizeof peer;
    bool is_known = connect(fd, (const struct sockaddr *)&address, sizeof address) == 0 &&
                    getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len) == 0;
    (void)close(fd);
    if (!is_known) {
        return is_of_other_user(pid, path) ? LISTENER_OWNER_OTHER : LISTENER_OWNER_UNKNOWN;
    }
    return peer.pid == pid ? LISTENER_OWNER_NODE : LISTENER_OWNER_OTHER;
}

static bool is_of_other_user(pid_t pid, const char *path)
{
    char process_path[PROC_PATH_LEN];
    (void)snprintf(process_path, sizeof process_path, "/proc/%d", (int)pid);
    struct stat process;
    struct stat file;
    return stat(process_path, &process) == 0 && lstat(path, &file) == 0 &&
           file.st_uid != process.st_uid;
}

/* A wildcard address may overlap sockets of both the node and another process, so it is not enough
 * to find one of the node's. */
static enum listener_owner find_port_owner(pid_t pid, const struct address *wanted, bool has_udp)
{
    const char *const protocols[] = {"tcp", "udp"};
    bool has_own = false;
    for (size_t i = 0; i < (has_udp ? 2u : 1u); i++) {
        struct overlaps overlaps = {0};
        if (!scan_table(pid, protocols[i], false, wanted, &overlaps)) {
            return LISTENER_OWNER_UNKNOWN;
        }
        (void)scan_table(pid, protocols[i], true, wanted, &overlaps); /* absent without IPv6 */
        if (overlaps.foreign && !overlaps.own_exact) {
            return LISTENER_OWNER_OTHER;
        }
        has_own = has_own || overlaps.own;
    }
    return has_own ? LISTENER_OWNER_NODE : LISTENER_OWNER_OTHER;
}

/* Adds to *overlaps what one of the kernel's socket tables shows in the node's network namespace.
 * Returns false if the table cannot be read. */
static bool scan_table(pid_t pid, const char *protocol, bool v6, const struct address *wanted,
                       struct overlaps *overlaps)
{
    char path[PROC_PATH_LEN];
    (void)snprintf(path, sizeof path, "/proc/%d/net/%s%s", (int)pid, protocol, v6 ? "6" : "");
    FILE *table = fopen(path, "re");
    if (table == nullptr) {
        return false;
    }
    char line[PROC_LINE_LEN];
    while (fgets(line, sizeof line, table) != nullptr) {
        const char *columns[COLUMN_INODE + 1] = {0};
        char *rest = nullptr;
        for (size_t i = 0; i <= COLUMN_INODE; i++) {
            columns[i] = strtok_r(i == 0 ? line : nullptr, " ", &rest);
        }
        struct address bound;
        if (columns[COLUMN_INODE] == nullptr ||
            (strcmp(protocol, "tcp") == 0 && strcmp(columns[COLUMN_STATE], STATE_LISTEN) != 0) ||
            !parse_proc_address(columns[COLUMN_ADDRESS], v6, &bound) ||
            !address_overlaps(&bound, wanted)) {
            continue;
        }
        struct stat about = {.st_ino = strtoull(columns[COLUMN_INODE], nullptr, 10)};
        bool is_own = has_open(pid, &about);
        overlaps->own = overlaps->own || is_own;
        overlaps->own_exact = overlaps->own_exact || (is_own && address_equal(&bound, wanted));
        overlaps->foreign = overlaps->foreign || !is_own;
    }
    (void)fclose(table);
    return true;
}

/* Parses `0100007F:1CFC`: the IP address as 32-bit words in host order, and the port, in hex. */
static bool parse_proc_address(const char *text, bool v6, struct address *out_address)
{
    size_t words = v6 ? 4 : 1;
    if (strcspn(text, ":") != 8 * words || text[8 * words] != ':') {
        return false;
    }
    *out_address =
        (struct address){.v6 = v6, .port = (uint16_t)strtoul(text + 8 * words + 1, nullptr, 16)};
    for (size_t i = 0; i < words; i++) {
        char digits[9] = "";
        memcpy(digits, text + 8 * i, 8);
        uint32_t word = (uint32_t)strtoul(digits, nullptr, 16);
        memcpy(out_address->ip + 4 * i, &word, sizeof word);
    }
    return true;
}
