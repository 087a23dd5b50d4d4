/* The registered descriptors are a bitmap, because the child of a multithreaded process may not
 * take locks, and can do little more than read memory and close files.
 *
 * A registered descriptor is always open and belongs to the node, so the child's copy of the bitmap
 * is accurate. Descriptors from FD_COUNT up are not registered. */
#include "node/os/close_on_fork.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/check.h"

/* Only descriptors below this number are tracked: four times the API's limit of connections. */
#define FD_COUNT  65536u
#define WORD_BITS 64u

static _Atomic uint64_t noted[FD_COUNT / WORD_BITS];

static void close_copies(void);

static void prepare(void)
{
    CHECK(pthread_atfork(nullptr, nullptr, close_copies) == 0);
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
        (void)shutdown(fd, SHUT_RDWR); /* affects all copies; fails if not connected */
    }
    uv_close(handle, cb);
}

/* Runs in the child after fork(), and closes its copies of the registered descriptors. The parent
 * is unaffected: no socket is shut down and no lock is released. */
static void close_copies(void)
{
    for (unsigned i = 0; i < FD_COUNT / WORD_BITS; i++) {
        uint64_t word = atomic_exchange(&noted[i], 0);
        for (; word != 0; word &= word - 1) {
            (void)close((int)(i * WORD_BITS + (unsigned)__builtin_ctzll(word)));
        }
    }
}
