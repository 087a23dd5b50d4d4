/* One bit for each number of a descriptor: a child of a process with threads may do little more
 * than read memory and close files, and takes no lock.
 *
 * What is noted is open and ours at any moment, and a child has all that as it was when it was
 * made. A number above FD_COUNT is not noted. */
#include "node/os/close_on_fork.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/check.h"

#define FD_COUNT  65536u /* four times as many as an API has connections */
#define WORD_BITS 64u

static _Atomic uint64_t noted[FD_COUNT / WORD_BITS];

static void close_copies(void);

static void prepare(void)
{
    CHECK(pthread_atfork(NULL, NULL, close_copies) == 0);
}

void close_on_fork_add(int fd)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    CHECK(fd >= 0 && pthread_once(&once, prepare) == 0);
    if ((unsigned)fd < FD_COUNT) {
        atomic_fetch_or(&noted[(unsigned)fd / WORD_BITS], UINT64_C(1) << (unsigned)fd % WORD_BITS);
    }
}

void close_on_fork_add_handle(const uv_handle_t *handle)
{
    uv_os_fd_t fd = -1;
    if (uv_fileno(handle, &fd) == 0) {
        close_on_fork_add(fd);
    }
}

void close_on_fork_remove(int fd)
{
    if (fd >= 0 && (unsigned)fd < FD_COUNT) {
        atomic_fetch_and(&noted[(unsigned)fd / WORD_BITS],
                         ~(UINT64_C(1) << (unsigned)fd % WORD_BITS));
    }
}

void close_on_fork_close_handle(uv_handle_t *handle, uv_close_cb cb)
{
    uv_os_fd_t fd = -1;
    if (uv_fileno(handle, &fd) == 0) {
        close_on_fork_remove(fd);
        (void)shutdown(fd, SHUT_RDWR); /* for all copies; refused where nobody is connected */
    }
    uv_close(handle, cb);
}

/* In the child. The parent's stay as they are: nothing is shut down, and no lock let go of. */
static void close_copies(void)
{
    for (unsigned i = 0; i < FD_COUNT / WORD_BITS; i++) {
        uint64_t word = atomic_exchange(&noted[i], 0);
        for (; word != 0; word &= word - 1) {
            (void)close((int)(i * WORD_BITS + (unsigned)__builtin_ctzll(word)));
        }
    }
}
