/* Shifts the wall clock that one process sees, live: loaded into a node by LD_PRELOAD.
 *
 * WALL_SHIFT names a file that holds the seconds to add, a 64-bit number in the machine's order.
 * Every other clock stays as it is. Calls the kernel by itself, so that it is nobody else's
 * clock that is read, and needs nothing of a libc newer than the image's. */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SHIM [[gnu::visibility("default")]]

static int64_t shift_s(void)
{
    int64_t shift = 0;
    const char *path = getenv("WALL_SHIFT");
    long file = path == nullptr ? -1 : syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
    if (file >= 0) {
        if (syscall(SYS_read, file, &shift, sizeof shift) != (long)sizeof shift) {
            shift = 0;
        }
        (void)syscall(SYS_close, file);
    }
    return shift;
}

SHIM int clock_gettime(clockid_t clock, struct timespec *out)
{
    int result = (int)syscall(SYS_clock_gettime, clock, out);
    if (result == 0 &&
        (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_TAI)) {
        out->tv_sec += shift_s();
    }
    return result;
}

/* The names stand in parentheses because these are definitions, not the calls that are banned. */
SHIM int(gettimeofday)(struct timeval *restrict out, void *restrict)
{
    struct timespec now;
    int result = clock_gettime(CLOCK_REALTIME, &now);
    out->tv_sec = now.tv_sec;
    out->tv_usec = now.tv_nsec / 1000;
    return result;
}

SHIM time_t(time)(time_t *out)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    if (out != nullptr) {
        *out = now.tv_sec;
    }
    return now.tv_sec;
}
