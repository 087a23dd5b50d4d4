/* The accepted bytes go to the real socket, so that the peer can count them. */
#include "tests/node/short_writes.h"

#include <errno.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static size_t room_len = SIZE_MAX;
static size_t later_room_len;
static int error_when_full;

void short_writes_allow(size_t len, size_t later_len)
{
    room_len = len;
    later_room_len = later_len;
    error_when_full = EAGAIN;
}

void short_writes_break(void)
{
    short_writes_allow(0, 0);
    error_when_full = EPIPE;
}

[[gnu::visibility("default")]] ssize_t writev(int fd, const struct iovec *iovec, int count)
{
    struct stat file;
    if (room_len == SIZE_MAX || fstat(fd, &file) != 0 || !S_ISSOCK(file.st_mode)) {
        return syscall(SYS_writev, fd, iovec, count);
    }
    ssize_t total = 0;
    for (int i = 0; i < count; i++) {
        size_t len = iovec[i].iov_len < room_len ? iovec[i].iov_len : room_len;
        ssize_t done = syscall(SYS_write, fd, iovec[i].iov_base, len);
        if (done < 0) {
            return total > 0 ? total : -1;
        }
        total += done;
        room_len -= (size_t)done;
        if ((size_t)done < iovec[i].iov_len) {
            room_len += later_room_len;
            later_room_len = 0;
            break;
        }
    }
    errno = error_when_full;
    return total > 0 ? total : -1;
}

[[gnu::visibility("default")]] ssize_t write(int fd, const void *buf, size_t n)
{
    return writev(fd, &(struct iovec){.iov_base = (void *)(uintptr_t)buf, .iov_len = n}, 1);
}
