/* Reports a failed CHECK. This is the only file of fsm/ that makes system calls.
 *
 * The line goes out in one writev, so that other threads' output cannot split it. Standard error
 * may be a full pipe that nobody reads; the process must die then, too, so the wait is bounded. */
#include "fsm/base/check.h"

#include <poll.h>
#include <stdint.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

/* How long a failed CHECK waits for stderr to accept its message: long enough for a busy log
 * collector to make room. */
#define STDERR_WAIT_MS 200

static struct iovec iovec_of_text(const char *text);

void check_fail(const char *what)
{
    const struct iovec line[] = {
        iovec_of_text("tenure: CHECK failed at "),
        iovec_of_text(what),
        iovec_of_text(" (this is a bug in Tenure; please report it)\n"),
    };
    struct pollfd out = {.fd = STDERR_FILENO, .events = POLLOUT};
    if (poll(&out, 1, STDERR_WAIT_MS) != 0 && (out.revents & POLLERR) == 0) {
        ssize_t written = writev(STDERR_FILENO, line, sizeof line / sizeof line[0]);
        (void)written;
    }
    __builtin_trap();
}

static struct iovec iovec_of_text(const char *text)
{
    return (struct iovec){.iov_base = (void *)(uintptr_t)text, .iov_len = strlen(text)};
}
