/* /proc/PID/timens_offsets describes the namespace of the process's children. That is its own,
 * except after unshare(CLONE_NEWTIME), which the two links in /proc/PID/ns reveal. */
#include "client/rpc/base/time_namespace.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/units.h"

#define PATH_LEN   64u
#define CLOCK_NAME "boottime"

/* Returns the inode that identifies the Linux namespace /proc/`process`/ns/`link`, or 0 if it
 * cannot be read, as for another user's process. */
static ino_t namespace_of(const char *process, const char *link)
{
    char path[PATH_LEN];
    struct stat about;
    (void)snprintf(path, sizeof path, "/proc/%s/ns/%s", process, link);
    return stat(path, &about) == 0 ? about.st_ino : 0;
}

int64_t time_namespace_offset_ns(const char *process)
{
    char path[PATH_LEN];
    char text[128] = "";
    (void)snprintf(path, sizeof path, "/proc/%s/timens_offsets", process);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return 0;
    }
    (void)!read(fd, text, sizeof text - 1);
    (void)close(fd);
    char *at = strstr(text, CLOCK_NAME);
    if (at == nullptr) {
        return 0;
    }
    int64_t seconds = strtoll(at + strlen(CLOCK_NAME), &at, 10); /* the kernel bounds both */
    int64_t offset_ns = seconds * (int64_t)NS_PER_S + strtoll(at, nullptr, 10);
    if (offset_ns != 0 &&
        namespace_of(process, "time") != namespace_of(process, "time_for_children")) {
        return 0;
    }
    return offset_ns;
}

uint64_t time_namespace_shift(uint64_t at_ns, int64_t ahead_ns)
{
    uint64_t shifted_ns = 0;
    if (ahead_ns < 0) {
        shifted_ns = sub_or_zero_u64(at_ns, 0 - (uint64_t)ahead_ns);
    } else if (!add_u64(at_ns, (uint64_t)ahead_ns, &shifted_ns)) {
        return UINT64_MAX;
    }
    return max_u64(shifted_ns, 1);
}
